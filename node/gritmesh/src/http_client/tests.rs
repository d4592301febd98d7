use std::io::{Read, Write};
use std::net::TcpListener;
use std::thread;

use super::*;

const PATIENCE: Duration = Duration::from_secs(20);

#[test]
fn segments_are_encoded() {
    assert_eq!(percent_encode("a/b c%é?"), "a%2Fb%20c%25%C3%A9%3F");
    assert_eq!(percent_encode("a-b_c.d~1"), "a-b_c.d~1");
}

/// An address without a listener.
fn unused_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

/// Answers one request with these bytes, and closes the connection. The thread returns the request.
fn serve_once(answer: &'static str) -> (String, thread::JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let serving = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut request = Vec::new();
        // The request's head, and a body of two bytes for a POST.
        while !request.ends_with(b"\r\n\r\n") && !request.ends_with(b"{}") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            request.push(byte[0]);
            if request.starts_with(b"POST") && request.ends_with(b"\r\n\r\n") {
                let mut body = [0; 2];
                stream.read_exact(&mut body).unwrap();
                request.extend(body);
            }
        }
        stream.write_all(answer.as_bytes()).unwrap();
        String::from_utf8(request).unwrap()
    });
    (address, serving)
}

const DONE: &str = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\nConnection: close\r\n\r\ntrue";

fn among(nodes: &[&str]) -> HttpClient {
    HttpClient::new(nodes.iter().map(|node| node.parse().unwrap()).collect(), PATIENCE)
}

#[test]
fn an_unreachable_node_is_an_error_of_the_same_form() {
    let address = unused_address();
    for api_error in [
        among(&[&address]).get("/v1/cluster").unwrap_err(),
        among(&[&address]).post("/v1/cluster", &json!({})).unwrap_err(),
    ] {
        assert_eq!(api_error.code(), "unreachable");
        assert!(api_error.detail().contains(&address), "{api_error:?}");
    }
}

#[test]
fn a_page_of_long_reasons_is_read() {
    let body = json!(vec!["x".repeat(4096); 5_000]).to_string();
    let answer =
        format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
    let (node, serving) = serve_once(answer.leak());
    assert_eq!(among(&[&node]).get("/v1/stuck").unwrap().as_array().unwrap().len(), 5_000);
    serving.join().unwrap();
}

#[test]
fn a_huge_timeout_does_no_harm() {
    let (node, serving) = serve_once(DONE);
    let client = HttpClient::new(vec![node.parse().unwrap()], Duration::from_secs(u64::MAX - 1));
    assert_eq!(client.get("/x"), Ok(json!(true)));
    serving.join().unwrap();
}

#[test]
fn the_next_target_is_tried_if_one_cannot_be_reached() {
    let (absent, other) = (unused_address(), unused_address());
    let (present, serving) = serve_once(DONE);
    let client = among(&[&absent, &other, &present]);
    assert_eq!(client.post("/x", &json!({})), Ok(json!(true)));
    assert_eq!(client.first.load(Ordering::Relaxed), 2, "the next request starts with this target");
    assert!(serving.join().unwrap().starts_with("POST /x HTTP/1.1\r\n"));
    let api_error = among(&[&absent, &other]).get("/x").unwrap_err();
    assert!(api_error.detail().contains(&absent) && api_error.detail().contains(&other), "{api_error:?}");
}

#[test]
fn the_error_for_a_wrong_token_differs_from_the_one_for_a_missing_token() {
    const REFUSED: &str = "HTTP/1.1 401 Unauthorized\r\nContent-Length: 43\r\nConnection: close\r\n\r\n\
                           {\"code\":\"unauthorized\",\"detail\":\"send one\"}";
    let detail_of = |dress: &dyn Fn(HttpClient) -> HttpClient| {
        let (node, serving) = serve_once(REFUSED);
        let api_error = dress(among(&[&node])).get("/x").unwrap_err();
        serving.join().unwrap();
        assert_eq!(api_error.code(), "unauthorized");
        api_error.detail().to_owned()
    };
    assert_eq!(detail_of(&|client| client), "send one");
    let wrong = "the node does not accept the given token: send one";
    assert_eq!(detail_of(&|client| client.with_token(Some("wrong".into()))), wrong);
    assert_eq!(
        detail_of(&|client| client.with_headers(vec!["authorization: Bearer wrong".parse().unwrap()])),
        wrong
    );
}

/// A client that gets no answer to a POST does not repeat it at another node.
#[test]
fn a_post_request_that_was_sent_is_not_repeated() {
    for (answer, code) in [
        ("", "unknown_outcome"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 400\r\n\r\n{", "unknown_outcome"),
        ("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{\"total\":", "unknown_outcome"),
        ("HTTP/1.1 504 Gateway Timeout\r\nContent-Length: 4\r\n\r\nlost", "unknown_outcome"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nsoup", "not_a_node"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", "not_a_node"),
        ("\u{13}/multistream/1.0.0\n", "not_a_node"),
    ] {
        let ((one, first), other) = (serve_once(answer), unused_address());
        let api_error = among(&[&one, &other]).post("/x", &json!({})).unwrap_err();
        assert_eq!(api_error.code(), code, "{answer:?}: {api_error:?}");
        first.join().unwrap();
    }
    // A GET may be repeated at another node.
    let ((one, first), (other, second)) = (serve_once(""), serve_once(DONE));
    assert_eq!(among(&[&one, &other]).get("/x"), Ok(json!(true)));
    drop((first.join().unwrap(), second.join().unwrap()));
}

#[test]
fn a_repeatable_post_request_has_an_unknown_outcome_only_if_a_node_got_it() {
    let post = |nodes: &[&str]| among(nodes).post_repeatable("/x", "application/json", b"{}");
    let absent = unused_address();
    assert_eq!(post(&[&absent]).unwrap_err().code(), "unreachable");
    let (one, first) = serve_once("");
    assert_eq!(post(&[&one, &absent]).unwrap_err().code(), "unknown_outcome");
    first.join().unwrap();
    let ((one, first), (other, second)) = (serve_once(""), serve_once(DONE));
    assert_eq!(post(&[&one, &other]), Ok(json!(true)));
    drop((first.join().unwrap(), second.join().unwrap()));
}

#[test]
fn a_refusal_does_not_hide_an_earlier_attempt_that_may_have_run() {
    const LATER: &str = "HTTP/1.1 503 Unavailable\r\nContent-Length: 37\r\nConnection: close\r\n\r\n\
                         {\"code\":\"no_quorum\",\"retryable\":true}";
    let post = |nodes: &[&str]| among(nodes).post_repeatable("/x", "application/json", b"{}").unwrap_err();
    assert_eq!(post(&[&serve_once(LATER).0]).code(), "no_quorum");
    let api_error = post(&[&serve_once("").0, &serve_once(LATER).0]);
    assert_eq!((api_error.code(), api_error.is_retryable()), ("unknown_outcome", false));
    // The client still retries, and remembers the lost answer when the next attempt reaches no node.
    let ((one, first), (other, second)) = (serve_once(""), serve_once(LATER));
    let posted = among(&[&one, &other]).post_with_retries("/x", "application/json", b"{}", |attempt| {
        assert!(attempt().unwrap_err().is_retryable());
        drop((first.join().unwrap(), second.join().unwrap()));
        attempt()
    });
    assert_eq!(posted.unwrap_err().code(), "unknown_outcome");
}

#[test]
fn a_later_attempt_does_not_hide_that_a_node_did_not_know_the_outcome() {
    const UNKNOWN: &str = "HTTP/1.1 504 Timeout\r\nContent-Length: 26\r\nConnection: close\r\n\r\n\
                           {\"code\":\"unknown_outcome\"}";
    let (node, serving) = serve_once(UNKNOWN);
    let posted = among(&[&node]).post_with_retries("/x", "application/json", b"{}", |attempt| {
        assert_eq!(attempt().unwrap_err().code(), "unknown_outcome");
        serving.join().unwrap();
        attempt()
    });
    assert_eq!(posted.unwrap_err().code(), "unknown_outcome");
}

#[test]
fn headers_of_the_user_replace_those_of_the_client() {
    let (node, serving) = serve_once(DONE);
    let headers = vec!["X-Proxy: one".parse().unwrap(), "authorization: Basic two".parse().unwrap()];
    let client = among(&[&node]).with_headers(headers).with_token(Some("three".into())).with_tenant("acme");
    assert_eq!(client.post("/x", &json!({})), Ok(json!(true)));
    let request = serving.join().unwrap().to_lowercase();
    for line in ["x-proxy: one\r\n", "authorization: basic two\r\n", "x-tenant: acme\r\n"] {
        assert!(request.contains(line), "{line:?} is missing in {request}");
    }
    assert!(!request.contains("three"), "{request}");
}

/// If the URL begins with `https`, the client sends no request to a server without TLS or with an untrusted
/// certificate.
#[test]
fn nothing_is_sent_without_a_trusted_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let node = format!("https://{}", listener.local_addr().unwrap());
    let serving = thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut hello = [0; 3];
        stream.read_exact(&mut hello).unwrap();
        let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        hello
    });
    let api_error = among(&[&node]).post("/x", &json!({})).unwrap_err();
    assert_eq!(api_error.code(), "unreachable", "{api_error:?}");
    assert_eq!(serving.join().unwrap()[..2], [0x16, 0x03], "the start of a TLS handshake");
}
