//! Flow control options: limits on clients and on reads at the apiserver, the pacing of events, and GOAWAY.

use std::time::Duration;

use clap::{Args, ValueEnum};
use weir_proxy::{ClientLimiter, ClientLimits, ConnectionLimits, ProxyOptions};

use crate::args::{heading, parse};

/// Maximum `--goaway-chance`, as in kube-apiserver. Above it, handshakes would dominate.
const MAX_GOAWAY_CHANCE: f64 = 0.02;

/// Flow control options.
#[derive(Debug, Args)]
pub(crate) struct LimitArguments {
    /// Enforce rate and concurrency limits on clients. Turn this off if a proxy in front of weir enforces its
    /// own.
    #[arg(long, value_name = "on|off", default_value = "on", hide_possible_values = true)]
    #[arg(help_heading = heading::FLOW_CONTROL)]
    client_limits: Switch,
    /// Probability of sending GOAWAY (HTTP/1.1: `Connection: close`) after a request, to rebalance clients
    /// across proxies; from 0 to 0.02. If it is not set, it is 0.001, and only Go's clients get GOAWAY.
    #[arg(long, value_name = "CHANCE", value_parser = chance)]
    #[arg(help_heading = heading::FLOW_CONTROL)]
    pub(crate) goaway_chance: Option<f64>,
    /// Longest delay of an event while many clients watch the same busy objects, so that one write carries
    /// several events; at most 1s. 0 sends every event at once.
    #[arg(long, value_name = "DURATION", default_value = "100ms", value_parser = event_delay)]
    #[arg(help_heading = heading::FLOW_CONTROL)]
    pub(crate) max_event_delay: Duration,
    /// Small consistent reads per second that go to the apiserver at once, instead of waiting for a proof that
    /// the mirror is fresh. With 0, all of them wait.
    #[arg(
        long,
        value_name = "RATE",
        default_value_t = weir_proxy::DEFAULT_DIRECT_READS,
        env = "WEIR_DIRECT_READS",
        hide_env_values = true
    )]
    #[arg(help_heading = heading::FLOW_CONTROL)]
    pub(crate) direct_reads: u32,
    /// Most watches that are open at the apiserver because their mirror cannot serve them; further ones get 429.
    /// Lower it if the apiserver cannot carry the clients of this process. Tokens that it has not accepted yet may have half as many on top.
    #[arg(long, value_name = "COUNT", default_value_t = ProxyOptions::default().fallback_watches)]
    #[arg(help_heading = heading::FLOW_CONTROL)]
    pub(crate) fallback_watches: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Switch {
    On,
    Off,
}

impl LimitArguments {
    /// The client limits of a process with this memory limit in bytes.
    pub(crate) fn client_limiter(&self, memory_limit: Option<u64>) -> ClientLimiter {
        match self.client_limits {
            Switch::On => ClientLimiter::new(memory_limit.map_or_default(ClientLimits::for_memory_limit)),
            Switch::Off => ClientLimiter::unlimited(),
        }
    }

    /// Connection limits. With client limits on, one address may use at most half, so it cannot starve the
    /// others.
    pub(crate) fn connection_limits(&self, limits: ConnectionLimits) -> ConnectionLimits {
        let per_address = match self.client_limits {
            Switch::On => Some(limits.connections.div_ceil(2)),
            Switch::Off => None,
        };
        ConnectionLimits { per_address, ..limits }
    }

    /// These options as arguments for a child process.
    pub(crate) fn child_arguments(&self) -> Vec<[String; 2]> {
        let Self { client_limits, goaway_chance, max_event_delay, direct_reads, fallback_watches } = self;
        let limits = match client_limits {
            Switch::On => "on",
            Switch::Off => "off",
        };
        let mut arguments = vec![
            ["--client-limits".to_owned(), limits.to_owned()],
            ["--max-event-delay".to_owned(), format!("{}ns", max_event_delay.as_nanos())],
            ["--direct-reads".to_owned(), direct_reads.to_string()],
            ["--fallback-watches".to_owned(), fallback_watches.to_string()],
        ];
        arguments.extend(goaway_chance.map(|chance| ["--goaway-chance".to_owned(), chance.to_string()]));
        arguments
    }
}

fn event_delay(text: &str) -> Result<Duration, String> {
    let delay = parse::duration(text)?;
    if delay > Duration::from_secs(1) { Err("must be at most 1s".to_owned()) } else { Ok(delay) }
}

fn chance(text: &str) -> Result<f64, String> {
    let chance: f64 = text.parse().map_err(|error| format!("{error}"))?;
    match (0.0..=MAX_GOAWAY_CHANCE).contains(&chance) {
        true => Ok(chance),
        false => Err(format!("must be from 0 to {MAX_GOAWAY_CHANCE}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_limits_cap_one_address_at_half_the_connections() {
        let per_address = |client_limits, connections| {
            let limits = LimitArguments {
                client_limits,
                goaway_chance: None,
                max_event_delay: Duration::ZERO,
                direct_reads: 0,
                fallback_watches: 0,
            };
            limits
                .connection_limits(ConnectionLimits { connections, ..ConnectionLimits::default() })
                .per_address
        };
        assert_eq!((per_address(Switch::On, 1_000), per_address(Switch::On, 1)), (Some(500), Some(1)));
        assert_eq!(per_address(Switch::Off, 1_000), None);
    }

    #[test]
    fn an_event_delay_is_between_zero_and_a_second() {
        assert_eq!([event_delay("0"), event_delay("1s")], [Ok(Duration::ZERO), Ok(Duration::from_secs(1))]);
        assert_eq!(event_delay("1001ms"), Err("must be at most 1s".to_owned()));
    }

    #[test]
    fn goaway_chance_is_between_zero_and_two_percent() {
        assert_eq!((chance("0"), chance("0.001"), chance("0.02")), (Ok(0.0), Ok(0.001), Ok(0.02)));
        for text in ["0.03", "-0.001", "1", "NaN", "inf", "", "often"] {
            assert!(chance(text).is_err(), "{text:?}");
        }
    }
}
