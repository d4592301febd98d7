//! Targets of requests, and headers that the user adds.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::str::FromStr;
use std::time::Duration;

use ureq::http::{HeaderName, HeaderValue, Uri, header};

/// Where a node serves HTTP: `HOST:PORT`, or an `http` or `https` URL, which may have a path for a proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    scheme: &'static str,
    /// Host, port and path, without a slash at the end.
    rest: String,
}

impl Target {
    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", self.scheme, self.rest)
    }

    /// Whether the target is a node's peer address, where libp2p answers. libp2p closes an HTTP connection without
    /// an answer, which looks like a node that died during the request.
    pub(super) fn is_for_peers(&self) -> bool {
        self.greet().is_ok_and(|answer| answer == GREETING)
    }

    fn greet(&self) -> io::Result<[u8; GREETING.len()]> {
        let address = self.rest.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
        let mut stream = TcpStream::connect_timeout(&address, GREETING_TIME_MAX)?;
        stream.set_read_timeout(Some(GREETING_TIME_MAX))?;
        stream.write_all(&GREETING)?;
        let mut answer = [0; GREETING.len()];
        stream.read_exact(&mut answer)?;
        Ok(answer)
    }
}

/// The first message of both sides of a libp2p connection.
const GREETING: [u8; 20] = *b"\x13/multistream/1.0.0\n";

/// Timeout for the connection, and for the answer to the greeting.
const GREETING_TIME_MAX: Duration = Duration::from_secs(1);

const HTTP: &str = "http";
const HTTPS: &str = "https";

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or((HTTP, text));
        let scheme = [HTTP, HTTPS].into_iter().find(|known| known.eq_ignore_ascii_case(scheme));
        let scheme = scheme.ok_or("a node supports only http and https")?;
        let target = Self { scheme, rest: rest.trim_end_matches('/').to_owned() };
        let uri: Option<Uri> = target.url("/").parse().ok();
        let fits = uri.is_some_and(|uri| {
            let authority = uri.authority().map_or("", |authority| authority.as_str());
            let host = uri.host().filter(|host| !host.is_empty());
            let port = host.and_then(|host| authority.strip_prefix(host));
            let is_port = |port: &str| port.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
            port.is_some_and(|port| port.is_empty() || is_port(port)) && uri.query().is_none()
        });
        match fits {
            true => Ok(target),
            false => Err("give it as HOST:PORT, or as an http or https URL".to_owned()),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.scheme {
            HTTP => f.write_str(&self.rest),
            scheme => write!(f, "{scheme}://{}", self.rest),
        }
    }
}

/// A header from the user, `NAME: VALUE`. It replaces a header of the same name that the client would send.
#[derive(Clone, Debug)]
pub(crate) struct UserHeader {
    pub(super) name: HeaderName,
    pub(super) value: HeaderValue,
}

/// Headers that the client derives from the body and the connection. The user cannot set them.
const RESERVED: [HeaderName; 4] =
    [header::CONTENT_LENGTH, header::CONTENT_TYPE, header::TRANSFER_ENCODING, header::CONNECTION];

impl FromStr for UserHeader {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, value) = text.split_once(':').ok_or("give it as `NAME: VALUE`")?;
        let name: HeaderName =
            name.trim().parse().map_err(|_| "the text before the colon is not the name of a header")?;
        if RESERVED.contains(&name) {
            return Err(format!("`{name}` cannot be set: the client derives it from the request"));
        }
        let value = HeaderValue::from_str(value.trim());
        let mut value = value.map_err(|_| format!("the value of `{name}` has an invalid character"))?;
        value.set_sensitive(true);
        Ok(Self { name, value })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_a_host_with_a_port_or_a_url() {
        let target = |text: &str| text.parse::<Target>();
        for (text, shown, url) in [
            ("127.0.0.1:8080", "127.0.0.1:8080", "http://127.0.0.1:8080/x"),
            ("http://a:1/", "a:1", "http://a:1/x"),
            ("HTTPS://a.example", "https://a.example", "https://a.example/x"),
            ("https://a/mesh/", "https://a/mesh", "https://a/mesh/x"),
            ("[::1]:8080", "[::1]:8080", "http://[::1]:8080/x"),
        ] {
            let target = target(text).unwrap();
            assert_eq!((target.to_string().as_str(), target.url("/x").as_str()), (shown, url));
        }
        for text in
            ["", "ftp://a", "http://", "a b:1", "me:secret@a:1", "a:1?b=c", "a:99999999", "\u{1b}[31m"]
        {
            assert!(target(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_header_has_a_name_and_a_secret_value() {
        let header: UserHeader = "X-Proxy:  letter 1 ".parse().unwrap();
        assert_eq!((header.name.as_str(), header.value.to_str().unwrap()), ("x-proxy", "letter 1"));
        assert!(!format!("{header:?}").contains("letter"));
        for text in ["", "x", ": y", "a b: c", "x: \u{7}", "Content-Length: 3", "transfer-encoding: chunked"]
        {
            assert!(text.parse::<UserHeader>().is_err(), "{text:?}");
        }
    }
}
