//! weir evaluates the authorizers that the operator has named, unless an instance's `/flagz` contradicts them or shows a file.

use std::time::Duration;

use tokio::time::sleep;
use weir_proxy::UpstreamAuthorizers;
use weir_sim::Sim;

use crate::world::{World, define_rbac};

async fn start(before: fn(&Sim)) -> World {
    start_with_trust(before, false).await
}

async fn start_with_trust(before: fn(&Sim), trusts_authorization_config: bool) -> World {
    let world = World::with(1_041, |settings| {
        settings.mirrors = vec!["configmaps"];
        settings.has_relays = true;
        settings.before = before;
        settings.authorizers = UpstreamAuthorizers::NodeRbac;
        settings.trusts_authorization_config = trusts_authorization_config;
    })
    .await;
    sleep(Duration::from_secs(1)).await;
    world
}

fn assert_evaluates(world: &World, authorizers: &str, reason: &str) {
    let name = format!(r#"weir_local_authorizer_info{{authorizers="{authorizers}",reason="{reason}"}}"#);
    assert!(world.metric(&name) > 0.0, "{name}");
}

#[tokio::test(start_paused = true)]
async fn a_webhook_before_them_at_any_instance_turns_local_authorization_off() {
    let first: fn(&Sim) = |sim| {
        define_rbac(sim);
        sim.instance(0).show_authorizers("Webhook,Node,RBAC");
    };
    let second: fn(&Sim) = |sim| {
        define_rbac(sim);
        sim.instance(0).show_authorizers("Node,RBAC");
        sim.instance(1).show_authorizers("Webhook,Node,RBAC");
    };
    for before in [first, second] {
        assert_evaluates(&start(before).await, "none", "flagz_contradicts_flag");
    }
}

#[tokio::test(start_paused = true)]
async fn they_count_without_flagz_and_are_checked_again_when_an_instance_returns() {
    for index in [0, 1] {
        let world = start(define_rbac).await;
        assert_evaluates(&world, "Node,RBAC", "flag");
        for (modes, authorizers, reason) in [
            ("Node,Webhook,RBAC", "Node", "flagz_contradicts_flag"),
            ("Node,RBAC,Webhook", "Node,RBAC", "flag"),
        ] {
            world.cut(index);
            sleep(Duration::from_secs(60)).await;
            world.sim.instance(index).show_authorizers(modes);
            world.heal(index);
            sleep(Duration::from_secs(10)).await;
            assert_evaluates(&world, authorizers, reason);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_file_at_any_instance_turns_local_authorization_off_unless_it_is_trusted() {
    let first: fn(&Sim) = |sim| {
        define_rbac(sim);
        sim.instance(0).show_authorization_config("/etc/authorization.yaml");
    };
    let second: fn(&Sim) = |sim| {
        define_rbac(sim);
        sim.instance(0).show_authorizers("Node,RBAC");
        sim.instance(1).show_authorization_config("/etc/authorization.yaml");
    };
    for before in [first, second] {
        assert_evaluates(&start(before).await, "none", "authorization_config_untrusted");
    }
    for before in [first, second] {
        assert_evaluates(&start_with_trust(before, true).await, "Node,RBAC", "authorization_config_trusted");
    }
}
