//! Tests of the share that all tokens of one user have together.

use futures_util::FutureExt;

use super::super::fallback::{ListKey, ListSize};
use super::super::users::WAITING_PERIOD;
use super::*;

fn member(user: &str, number: usize, path: &str) -> TestRequest {
    let mut request = TestRequest::by(&format!("{user}-{number}"), path);
    request.0.extensions.insert(User::named(user));
    request
}

#[tokio::test(start_paused = true)]
async fn a_fleet_keeps_to_the_share_of_one_client_only_while_another_user_is_refused() {
    for (path, other_kind) in [(LIST, WATCH), (WATCH, LIST)] {
        let clients = ClientLimiter::new(LIMITS);
        let fleet = |path| (0..200).map(|number| member("fleet", number, path).guard(&clients)).collect();
        let mut guards: Vec<_> = fleet(path);
        let (late, other) = (member("fleet", 200, path), member("other", 0, path));
        assert!(late.refused(&clients).is_some());
        guards.pop();
        assert_eq!(late.refused(&clients), None, "its own refusals do not count");

        guards.push(late.guard(&clients));
        assert!(other.refused(&clients).is_some());
        guards.truncate(100);
        assert!(late.refused(&clients).is_some(), "{path}");
        assert_eq!(other.refused(&clients), None);
        let _unaffected: Vec<_> = fleet(other_kind);
        guards.pop();
        guards.push(late.guard(&clients));

        tokio::time::advance(WAITING_PERIOD).await;
        assert_eq!(late.refused(&clients), None);
    }
}

#[tokio::test(start_paused = true)]
async fn watches_count_towards_a_user_who_becomes_known_after_their_admission() {
    let clients = ClientLimiter::new(LIMITS);
    let mut guards: Vec<_> =
        (0..200).map(|number| TestRequest::by(&format!("fleet-{number}"), WATCH).guard(&clients)).collect();
    for guard in &guards {
        guard.set_user(Some(User::named("fleet")));
    }
    assert!(member("other", 0, WATCH).refused(&clients).is_some());
    guards.truncate(100);
    assert!(member("fleet", 200, WATCH).refused(&clients).is_some());
}

#[tokio::test(start_paused = true)]
async fn a_clients_queued_and_direct_lists_share_its_seven_eighths() {
    let (clients, fallback) = (ClientLimiter::new(LIMITS), FallbackLimiter::new(50));
    let request = member("fleet", 0, LIST);
    let guard = request.guard(&clients);
    let wait = || fallback.wait_for_list(ListSize::Small, ListKey::of(&request.1), &guard);
    let _permits: Vec<_> = (0..7).map(|_| wait().now_or_never().unwrap()).collect();
    assert!(fallback.list(ListSize::Small, guard.client()).is_err());
}

#[tokio::test(start_paused = true)]
async fn a_fleets_queued_lists_do_not_delay_another_user() {
    let (clients, fallback) = (ClientLimiter::new(LIMITS), FallbackLimiter::new(50));
    let wait = |user: &str, number| {
        // As on a cold start, the user becomes known after the admission.
        let request = TestRequest::by(&format!("{user}-{number}"), LIST);
        let guard = request.guard(&clients);
        guard.set_user(Some(User::named(user)));
        let fallback = &fallback;
        Box::pin(
            async move { fallback.wait_for_list(ListSize::Small, ListKey::of(&request.1), &guard).await },
        )
    };
    let mut permits: Vec<_> = (0..7).map(|number| wait("fleet", number).now_or_never().unwrap()).collect();
    let mut queued: Vec<_> = (7..50).map(|number| wait("fleet", number)).chain([wait("other", 0)]).collect();
    assert!(queued.iter_mut().all(|list| list.now_or_never().is_none()));
    permits.pop();
    let served: Vec<_> = queued.iter_mut().map(FutureExt::now_or_never).collect();
    assert_eq!(served.iter().position(Option::is_some), Some(43));
}
