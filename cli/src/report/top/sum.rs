//! Adds up the top clients of an installation's pods.

use std::cmp::Reverse;
use std::mem::take;

use super::{Client, MAX_CLIENTS, Operation, TopReport, Usage};
use crate::report::selectors::{Shape, generalize};
use crate::report::sum::{Pod, Summable, merge};
use crate::report::text::Text;

impl Summable for TopReport {
    const PATH: &str = "/top";
    const ROLES: &[&str] = &["serve", "proxy"];

    fn sum(reports: Vec<(Text, Self)>, pods: Vec<Pod>) -> Self {
        let mut sum = Self { window_seconds: 0, pods, total: Usage::default(), clients: Vec::new() };
        for (_, report) in reports {
            sum.window_seconds = sum.window_seconds.max(report.window_seconds);
            sum.total += report.total;
            sum.clients.extend(report.clients);
        }
        sum.clients =
            merge(sum.clients, |client| (client.user.clone(), client.user_agent.clone()), Client::add);
        sum.clients.sort_by_key(|client| Reverse(client.usage.cost));
        // A pod does not tell whose the rest of its total is, so any row may lack it.
        let unlisted = rest(sum.total, sum.clients.iter().map(|client| client.usage));
        sum.clients.truncate(MAX_CLIENTS.into());
        for client in &mut sum.clients {
            client.max_uncounted_cost = unlisted;
            let unnamed = rest(client.usage, client.operations.iter().map(|operation| operation.usage));
            for operation in &mut client.operations {
                operation.max_uncounted_cost = unlisted.saturating_add(unnamed);
            }
        }
        sum
    }
}

/// The cost that none of the parts has.
fn rest(total: Usage, parts: impl Iterator<Item = Usage>) -> u64 {
    parts.fold(total.cost, |rest, part| rest.saturating_sub(part.cost))
}

impl Client {
    fn add(&mut self, other: Self) {
        self.usage += other.usage;
        let operations = take(&mut self.operations).into_iter().chain(other.operations);
        self.operations = merge(operations, Operation::key, |total, operation| total.add(&operation));
        self.operations.sort_by_key(|operation| Reverse(operation.usage.cost));
    }
}

impl Operation {
    fn key(&self) -> ([Text; 3], [Vec<String>; 3]) {
        let shape = |selector: &Text| Shape(selector.as_str()).heads().map(str::to_owned).collect();
        (
            [&self.verb, &self.resource, &self.namespace].map(Text::clone),
            [&self.label_selector, &self.field_selector, &self.shard_selector].map(shape),
        )
    }

    fn add(&mut self, other: &Self) {
        self.usage += other.usage;
        for (kept, other) in [
            (&mut self.label_selector, &other.label_selector),
            (&mut self.field_selector, &other.field_selector),
            (&mut self.shard_selector, &other.shard_selector),
        ] {
            if let Some(general) = generalize(kept.as_str(), other.as_str()) {
                *kept = general.into();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(total: u64, selector: &str) -> (Text, TopReport) {
        let usage = Usage { cost: 10, requests: 1, sent: 2, not_scanned: 300, ..Usage::default() };
        let operation = Operation { field_selector: selector.into(), usage, ..Operation::default() };
        let client = Client {
            user: "runner".into(),
            user_agent: "runner/1".into(),
            usage,
            max_uncounted_cost: 0,
            operations: vec![operation],
        };
        let total = Usage { cost: total, ..usage };
        (Text::default(), TopReport { window_seconds: 300, pods: Vec::new(), total, clients: vec![client] })
    }

    #[test]
    fn a_client_of_two_pods_is_one_row_that_may_lack_what_a_pod_has_not_listed() {
        for (total, uncounted) in [(10, 0), (17, 7)] {
            let sum = TopReport::sum(vec![report(10, "name=a"), report(total, "name=b")], Vec::new());
            let [client] = sum.clients.as_slice() else { panic!("{sum:?}") };
            let [operation] = client.operations.as_slice() else { panic!("{sum:?}") };
            assert_eq!((client.usage.sent, client.usage.not_scanned), (4, 600));
            assert_eq!((operation.field_selector.as_str(), operation.usage.requests), ("name=*", 2));
            assert_eq!([client.max_uncounted_cost, operation.max_uncounted_cost], [uncounted; 2]);
        }
    }
}
