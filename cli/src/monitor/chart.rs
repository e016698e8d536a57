//! Names the chart's values in the remedies of a process that the chart has installed.

/// The chart sets this variable to `chart`. A flag would keep an older image from starting.
const INSTALLED_FROM: &str = "WEIR_INSTALLED_FROM";

/// The flags that remedies name, and that have a value of their own.
const VALUES: [(&str, &str); 7] = [
    ("--client-ca-file", "clientCertificates.secretName"),
    ("--mirror", "mirror"),
    ("--preload", "preload"),
    ("--proxy-client-cert-file", "clientCertificates.secretName"),
    ("--tick", "ticks.enabled"),
    ("--trust-authorization-config", "localAuthorization.trustAuthorizationConfig"),
    ("--upstream-authorizers", "localAuthorization.authorizers"),
];

/// The resources for which `ticks.enabled` creates an object.
pub(super) const TICKED: [&str; 3] = ["configmaps", "endpointslices.discovery.k8s.io", "services"];

/// The chart's settings of a process that serves clients.
#[derive(Clone, Copy)]
pub(super) struct Chart {
    /// `serve` or `proxy`, which is also the key of its values.
    pub(super) role: &'static str,
}

impl Chart {
    /// `None` unless the chart has installed this process.
    pub(super) fn of_process(role: &'static str) -> Option<Self> {
        std::env::var_os(INSTALLED_FROM).filter(|source| source == "chart").map(|_| Self { role })
    }

    /// A sentence without its full stop, which names the value for each flag of a remedy. `None` if that has no flag.
    pub(super) fn values_for(self, remedy: &str) -> Option<String> {
        let words = remedy.split(|character: char| !character.is_ascii_alphanumeric() && character != '-');
        let values: Vec<_> =
            words.filter(|word| word.starts_with("--")).map(|flag| self.value(flag)).collect();
        (!values.is_empty()).then(|| format!("In the chart, {}", values.join(", and ")))
    }

    fn value(self, flag: &str) -> String {
        match VALUES.iter().find(|(known, _)| *known == flag) {
            Some((_, value)) => format!("{flag} is the value {value}"),
            None => format!("{flag} is in {}.extraArgs", self.role),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flag_of_a_remedy_gets_its_value() {
        let chart = Chart { role: "proxy" };
        assert_eq!(
            chart.values_for("Use --tick, or remove --proof-limit.").unwrap(),
            "In the chart, --tick is the value ticks.enabled, and --proof-limit is in proxy.extraArgs"
        );
        assert_eq!(chart.values_for("With kubectl, use -o json."), None);
    }

    #[test]
    fn the_chart_has_these_values_and_ticks() {
        let values: serde_json::Value =
            serde_json::from_str(include_str!("../../../deploy/chart/values.schema.json")).unwrap();
        for (_, value) in VALUES {
            assert!(
                !value.split('.').fold(&values, |schema, key| &schema["properties"][key]).is_null(),
                "{value}"
            );
        }
        let ticks = include_str!("../../../deploy/kubernetes/optional/ticks.yaml");
        for resource in TICKED {
            assert!(ticks.contains(resource.split('.').next().unwrap()), "{resource}");
        }
    }
}
