use std::cell::Cell;

use super::*;

#[test]
fn seeds_are_hosts_with_ports() {
    let sound = [
        "127.0.0.1:1",
        "[::1]:65535",
        "a:7946",
        "gm-0.gm.default.svc.cluster.local.:7946",
        "n_1:80",
        "3com:9",
    ];
    for text in sound {
        assert!(is_seed(text), "{text}");
    }
    let malformed = [
        "nonsense",
        "",
        ":",
        "a:",
        ":1",
        "a:0",
        "a:99999",
        "127.0.0.1:99999",
        "a:+1",
        "a:1:2",
        "::1:7946",
        "[::1]",
        "[a]:1",
        "10.0.0:1",
        "300.1.1.1:1",
        "http://a:1",
        "a/b:1",
        "a b:1",
        "a..b:1",
        "ä:1",
        "a:1\n",
        "user@a:1",
    ];
    for text in malformed {
        assert!(!is_seed(text), "{text:?}");
    }
    let error = check_seeds(&["a:1".into(), "nonsense".into()]).unwrap_err().to_string();
    assert!(
        error.contains("`nonsense`") && error.contains("HOST:PORT") && error.contains("`--seeds`"),
        "{error}"
    );
    assert!(!is_name(&"a".repeat(HOST_BYTES_MAX + 1)));
}

const LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 7946);

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn at(texts: &[&str]) -> Vec<SocketAddr> {
    texts.iter().map(|text| SocketAddr::new(ip(text), 7946)).collect()
}

/// Returns the source address of packets to another address, on a machine that is in two networks and has no
/// default route.
fn inside(other: SocketAddr) -> Option<IpAddr> {
    match other.ip().to_string().as_str() {
        near if near.starts_with("10.97.") => Some(ip("10.97.0.10")),
        near if near.starts_with("10.98.") => Some(ip("10.98.0.10")),
        near if near.starts_with("127.") => Some(ip("127.0.0.1")),
        _ => None,
    }
}

#[test]
fn the_advertised_address_is_the_source_address_toward_the_seeds() {
    let interfaces = [ip("10.97.0.10"), ip("10.98.0.10"), ip("fd00::10")];
    let chosen = |seeds: &[&str]| choose(LISTEN, &at(seeds), inside, &interfaces).map(|ip| ip.to_string());
    assert_eq!(chosen(&["10.98.0.11", "10.97.0.12"]).as_deref(), Some("10.98.0.10"));
    assert_eq!(
        chosen(&["127.0.1.1", "10.98.0.11"]).as_deref(),
        Some("10.98.0.10"),
        "the machine's own name, as Debian resolves it"
    );
    assert_eq!(
        chosen(&["192.168.7.7"]).as_deref(),
        Some("10.97.0.10"),
        "no route to the seed, but an interface"
    );
    assert_eq!(chosen(&[]).as_deref(), Some("10.97.0.10"));
    assert_eq!(
        chosen(&["127.0.0.1"]).as_deref(),
        Some("10.97.0.10"),
        "later nodes may run on other machines"
    );
    let outward =
        |other: SocketAddr| if other.ip().is_loopback() { Some(other.ip()) } else { Some(ip("10.0.0.1")) };
    assert_eq!(choose(LISTEN, &[], outward, &interfaces), Some(ip("10.0.0.1")));
    let six = SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), 7946);
    assert_eq!(choose(six, &[], inside, &interfaces), Some(ip("fd00::10")), "it listens on IPv6 only");
}

#[test]
fn loopback_is_advertised_only_if_all_seeds_are_on_loopback() {
    let to_loopback = |_| Some(ip("127.0.0.1"));
    for seeds in [&[][..], &["10.97.0.11"], &["127.0.0.1", "10.97.0.11"]] {
        assert_eq!(choose(LISTEN, &at(seeds), to_loopback, &[]), None, "{seeds:?}");
    }
    assert_eq!(choose(LISTEN, &at(&["127.0.0.1"]), to_loopback, &[]), Some(ip("127.0.0.1")));
}

#[test]
fn a_host_to_advertise_leads_to_loopback_only_on_purpose() {
    let chosen = |host: &str, found: &[&str]| choose_of_host(host, &at(found), LISTEN);
    let error = chosen("a", &["127.0.1.1", "fd00::10"]).unwrap_err().to_string();
    assert!(error.contains("127.0.1.1") && error.contains("/etc/hosts"), "{error}");
    assert_eq!(chosen("a", &["127.0.1.1", "fd00::10", "10.97.0.10"]).unwrap(), ip("10.97.0.10"));
    for host in ["localhost", "LocalHost.", "127.0.0.1"] {
        assert_eq!(chosen(host, &["127.0.0.1"]).unwrap(), ip("127.0.0.1"), "{host}");
    }
    let loopback = at(&["127.0.1.1"]);
    assert_eq!(choose_of_host("a", &loopback, loopback[0]).unwrap(), ip("127.0.1.1"));
}

#[test]
fn an_unspecified_address_is_never_advertised() {
    for (host, listen) in [("0.0.0.0", "0.0.0.0"), ("::", "::"), ("0.0.0.0", "127.0.0.1")] {
        let error = choose_of_host(host, &at(&[host]), at(&[listen])[0]).unwrap_err().to_string();
        assert!(error.contains("all addresses"), "{error}");
    }
}

#[tokio::test]
async fn an_unresolved_name_is_retried() {
    let retry_policy =
        |limit_ms| RetryPolicy { limit: Duration::from_millis(limit_ms), pause: Duration::from_millis(1) };
    let tries = Cell::new(0);
    let known_at_last = || {
        tries.set(tries.get() + 1);
        let found = match tries.get() {
            1 => Err(io::Error::other("no such name")),
            2 => Ok(Vec::new()),
            _ => Ok(at(&["10.97.0.10"])),
        };
        std::future::ready(found)
    };
    assert_eq!(
        resolve_with_retries("n1", retry_policy(60_000), known_at_last).await.unwrap(),
        at(&["10.97.0.10"])
    );
    assert_eq!(tries.get(), 3);
    let never = || std::future::ready(Err(io::Error::other("no such name")));
    let error = resolve_with_retries("n1", retry_policy(20), never).await.unwrap_err();
    assert_eq!(error.to_string(), "no such name");
    let error = resolve_with_retries("n1", retry_policy(20), std::future::pending).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
}

#[test]
fn a_node_that_listens_on_all_addresses_recognises_each_as_its_own() {
    let own = own_addresses("0.0.0.0:7946", LISTEN, SocketAddr::new(ip("10.97.0.10"), 7946));
    for text in ["0.0.0.0:7946", "10.97.0.10:7946", "localhost:7946", "127.0.0.1:7946"] {
        assert!(own.contains(&text.to_owned()), "{own:?}");
    }
    for ip in own_interfaces().into_iter().filter(IpAddr::is_ipv4) {
        assert!(own.contains(&format!("{ip}:7946")), "{own:?}");
    }
}

#[test]
fn a_node_claims_only_the_loopback_addresses_that_reach_it() {
    let claims = |listen: &str| {
        let bound: SocketAddr = listen.parse().unwrap();
        let own = own_addresses(listen, bound, bound);
        ["localhost:7946", "127.0.0.1:7946"].map(|text| own.contains(&text.to_owned()))
    };
    assert_eq!(claims("127.0.0.1:7946"), [true, true]);
    assert_eq!(claims("127.0.0.2:7946"), [false, false]);
    assert_eq!(claims("[::1]:7946"), [true, false]);
    assert_eq!(claims("[::]:7946"), [true, false]);
}

/// Another node may listen on the same port in the other IP version.
#[test]
fn addresses_of_the_other_ip_version_are_spare_and_only_for_a_node_on_ipv4() {
    let own = own_addresses("0.0.0.0:7946", LISTEN, SocketAddr::new(ip("10.97.0.10"), 7946));
    let spare = spare_addresses(LISTEN);
    assert!(
        spare.iter().all(|address| address.is_ipv6() && !own.contains(&address.to_string())),
        "{spare:?}"
    );
    for ip in own_interfaces().into_iter().filter(IpAddr::is_ipv6) {
        assert!(spare.contains(&SocketAddr::new(ip, 7946)), "{spare:?}");
    }
    assert!(spare_addresses(SocketAddr::new(ip("::"), 7946)).is_empty());
}
