//! A TLS proxy in front of a node.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

/// This certificate is valid for `localhost` until the year 2126. `authority.pem` signed it. The key of that
/// authority was deleted.
const CERTIFICATE: &[u8] = include_bytes!("server.pem");
const KEY: &[u8] = include_bytes!("server.key");

type Client = StreamOwned<ServerConnection, TcpStream>;

/// Replies to a client, given the node's answer.
type Reply = fn(&mut Client, &[u8]) -> io::Result<()>;

/// Forwards requests to a node, and its answers back, until the test ends. Returns the proxy's port.
pub(in crate::real) fn start(node: &str) -> u16 {
    listen(node, pass_answer)
}

/// Like [`start`], but the client gets a damaged TLS record in place of each answer.
pub(super) fn start_damaging(node: &str) -> u16 {
    listen(node, |client, _| client.sock.write_all(&[&b"\x17\x03\x03\x00\x20"[..], &[0; 32]].concat()))
}

fn listen(node: &str, reply: Reply) -> u16 {
    let certificate = CertificateDer::from_pem_slice(CERTIFICATE).unwrap();
    let key = PrivateKeyDer::from_pem_slice(KEY).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    let (config, node) = (Arc::new(config), node.to_owned());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // A client that does not trust the certificate closes the connection.
            let _ = pass_on(ServerConnection::new(Arc::clone(&config)).unwrap(), stream, &node, reply);
        }
    });
    port
}

/// Forwards one request and its answer. Both must have a `Content-Length`.
fn pass_on(connection: ServerConnection, stream: TcpStream, node: &str, reply: Reply) -> io::Result<()> {
    let mut client = BufReader::new(StreamOwned::new(connection, stream));
    let request = message(&mut client)?;
    let mut node = BufReader::new(TcpStream::connect(node)?);
    node.get_mut().write_all(&request)?;
    reply(client.get_mut(), &message(&mut node)?)
}

fn pass_answer(client: &mut Client, answer: &[u8]) -> io::Result<()> {
    client.write_all(answer)?;
    client.conn.send_close_notify();
    client.flush()
}

/// Reads one HTTP request or answer.
pub(in crate::real) fn message(from: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let (mut bytes, mut length) = (Vec::new(), 0);
    loop {
        let mut line = String::new();
        if from.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        bytes.extend(line.as_bytes());
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().expect("a length is a number");
        }
        if line == "\r\n" {
            break;
        }
    }
    from.take(length).read_to_end(&mut bytes)?;
    Ok(bytes)
}
