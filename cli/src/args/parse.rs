//! Parses the durations, sizes and addresses on the command line, in the forms that Kubernetes' components accept.

mod quantity;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use weir_core::options::parse_nanoseconds;
use weir_peer::members::{AddressError, NodeAddress, StaticNode, StaticNodeError};

pub(crate) use self::quantity::bytes;

/// Parses a duration as Go does: `500ms`, `30s` or `1m30s`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    match parse_nanoseconds(text).map(u64::try_from) {
        Some(Ok(nanoseconds)) => Ok(Duration::from_nanos(nanoseconds)),
        Some(Err(_)) => Err("must not be negative".to_owned()),
        None if text.parse::<u32>().is_ok() => Err(format!("the unit is missing; try {text}s or {text}m")),
        None => Err("expected a duration such as 500ms, 30s or 1h30m; the largest unit is h".to_owned()),
    }
}

/// Parses `--proof-limit`. The maximum is 3 s, which is how long kube-apiserver waits for a revision.
pub(crate) fn proof_limit(text: &str) -> Result<Duration, String> {
    let limit = duration(text)?;
    if limit > Duration::from_secs(3) { Err("must be at most 3s".to_owned()) } else { Ok(limit) }
}

/// Parses `--recheck-interval`. The maximum keeps a revocation from lasting longer than a watch at the apiserver.
pub(crate) fn recheck_interval(text: &str) -> Result<Duration, String> {
    let interval = duration(text)?;
    let allowed = Duration::from_secs(1)..=weir_proxy::RECHECK_INTERVAL;
    if allowed.contains(&interval) { Ok(interval) } else { Err("must be from 1s to 5m".to_owned()) }
}

/// Parses `--memory-limit`. No mirror fits in less than 1 MiB, so such a limit lacks its unit.
pub(crate) fn memory_limit(text: &str) -> Result<u64, String> {
    match bytes(text)? {
        0 => Err("must be at least 1Mi; omit the flag for the default".to_owned()),
        bytes if bytes >= 1 << 20 => Ok(bytes),
        _ if text.parse::<f64>().is_ok_and(|number| (1.0..65_536.0).contains(&number))
            && !text.contains(['e', 'E']) =>
        {
            Err(format!("must be at least 1Mi, and a plain number is bytes; try {text}Mi or {text}Gi"))
        }
        _ => Err("must be at least 1Mi; try a quantity such as 512Mi or 4Gi".to_owned()),
    }
}

/// Parses one name in `--mirror`.
pub(crate) fn mirror_name(text: &str) -> Result<String, String> {
    if text.contains(':') {
        return Err(format!("only --preload takes an encoding; use --preload {}", text.trim()));
    }
    Ok(text.to_owned())
}

/// Parses an address to listen on as Go does. `:PORT` means all addresses, and a name its first IPv4 address if it has
/// one.
pub(crate) fn listen_address(text: &str) -> Result<SocketAddr, String> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let parts = text.rsplit_once(':').filter(|(host, _)| !host.contains([':', '/', '[']));
    let (host, port) = parts
        .ok_or("expected HOST:PORT, such as localhost:6543 or [::1]:6543, or :6543 for all addresses")?;
    let port: u16 = port.parse().map_err(|_| "the port must be a number from 0 to 65535")?;
    if host.is_empty() {
        return Ok((all_addresses(), port).into());
    }
    // A container may have no /etc/hosts.
    if host.eq_ignore_ascii_case("localhost") {
        return Ok((Ipv4Addr::LOCALHOST, port).into());
    }
    let found = (host, port).to_socket_addrs().ok().and_then(|found| found.min_by_key(SocketAddr::is_ipv6));
    found.ok_or_else(|| format!("cannot resolve {host}; use an address of this machine, or :{port} for all"))
}

/// An IPv6 listener accepts IPv4 too, but not every machine has IPv6.
fn all_addresses() -> IpAddr {
    let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

/// Parses an address to connect to. As in Go, `:PORT` is on this machine.
pub(crate) fn node_address(text: &str) -> Result<NodeAddress, AddressError> {
    if text.starts_with(':') { format!("localhost{text}").parse() } else { text.parse() }
}

/// Like [`node_address`], but an IPv6 address may lack its brackets, so that `$(POD_IP):7443` suits every cluster.
pub(crate) fn advertised_address(text: &str) -> Result<NodeAddress, AddressError> {
    match text.rsplit_once(':') {
        Some((host, port)) if host.parse::<Ipv6Addr>().is_ok() => format!("[{host}]:{port}").parse(),
        _ => node_address(text),
    }
}

/// Parses `I/N=HOST:PORT`, where the host may be left out as for [`node_address`].
pub(crate) fn static_node(text: &str) -> Result<StaticNode, StaticNodeError> {
    text.replacen("=:", "=localhost:", 1).parse()
}

/// A parser for a path that may be empty, as in `--kubeconfig=$UNSET`. Kubernetes' components take that as no path.
pub(crate) fn path_or_empty() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

/// The name of an object. A path would lose these names, even escaped.
pub(crate) fn object_name(text: &str) -> Result<String, &'static str> {
    match text {
        "" | "." | ".." => Err("expected the name of an object"),
        name => Ok(name.to_owned()),
    }
}

/// The name of a namespace, which is safe in a path.
pub(crate) fn namespace(text: &str) -> Result<String, &'static str> {
    match weir_routing::install::is_label(text) {
        true => Ok(text.to_owned()),
        false => Err("expected the name of a namespace, such as weir"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_those_of_go() {
        for (text, seconds) in [
            ("30s", 30.0),
            ("0", 0.0),
            ("0s", 0.0),
            ("250ms", 0.25),
            ("500000µs", 0.5),
            ("15m0s", 900.0),
            ("1h30m", 5_400.0),
            ("+.5h", 1_800.0),
            ("1.5s", 1.5),
            ("8760h", 31_536_000.0),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_secs_f64(seconds)), "{text}");
        }
    }

    #[test]
    fn an_invalid_duration_gets_its_remedy() {
        assert_eq!(duration("30").unwrap_err(), "the unit is missing; try 30s or 30m");
        assert_eq!(duration("-1s").unwrap_err(), "must not be negative");
        for text in ["", "s", " 1s", "1s ", "1d", "5min", "99999999999999999999s"] {
            assert!(duration(text).unwrap_err().contains("the largest unit is h"), "{text:?}");
        }
    }

    #[test]
    fn a_memory_limit_is_at_least_one_mebibyte() {
        assert_eq!([memory_limit("1Mi"), memory_limit("1048576")], [Ok(1 << 20), Ok(1 << 20)]);
        for (text, remedy) in
            [("4", "4Mi or 4Gi"), ("1.5", "1.5Mi or 1.5Gi"), ("1048575", "4Gi"), ("64Ki", "512Mi or 4Gi")]
        {
            assert!(memory_limit(text).unwrap_err().ends_with(remedy), "{text}");
        }
        assert!(memory_limit("0Gi").unwrap_err().contains("omit the flag"));
    }

    #[test]
    fn a_listen_address_may_have_a_name_or_no_host() {
        for (text, expected) in [
            ("127.0.0.2:0", "127.0.0.2:0"),
            ("0.0.0.0:443", "0.0.0.0:443"),
            ("[::1]:443", "[::1]:443"),
            ("localhost:6543", "127.0.0.1:6543"),
            ("LocalHost:0", "127.0.0.1:0"),
        ] {
            assert_eq!(listen_address(text).unwrap().to_string(), expected);
        }
        let all = listen_address(":9090").unwrap();
        assert!(all.ip().is_unspecified() && all.port() == 9090, "{all}");
        for text in ["", "6543", "localhost", "::1:6543", "https://localhost:6543"] {
            assert!(listen_address(text).unwrap_err().starts_with("expected HOST:PORT"), "{text:?}");
        }
        for text in [":", ":65536", "localhost:https"] {
            assert!(listen_address(text).unwrap_err().starts_with("the port must be"), "{text:?}");
        }
    }

    #[test]
    fn a_pod_of_either_family_can_advertise_its_address() {
        for (text, expected) in [
            ("10.0.0.7:7443", "10.0.0.7:7443"),
            ("fd00:10::7:7443", "[fd00:10::7]:7443"),
            ("[fd00:10::7]:7443", "[fd00:10::7]:7443"),
            (":7443", "localhost:7443"),
        ] {
            assert_eq!(advertised_address(text).unwrap().as_str(), expected);
        }
        assert!(advertised_address("fd00:10::7").is_err(), "it has no port");
    }

    #[test]
    fn a_node_without_a_host_is_on_this_machine() {
        assert_eq!(node_address(":7443").unwrap().as_str(), "localhost:7443");
        assert_eq!(static_node("0/1=:7443").unwrap().address.as_str(), "localhost:7443");
        assert_eq!(static_node("0/1=[::1]:7443").unwrap().address.as_str(), "[::1]:7443");
        assert_eq!(node_address("::1:7443"), Err(AddressError::Host));
    }
}
