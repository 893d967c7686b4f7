//! Tests that errors name their cause when a proxy, a closed connection or a certificate is at fault.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;

use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, date_time_ymd};

use crate::certificates::CertificateAuthority;
use crate::support::{BackgroundProcess, Cluster, eventually, leasehold, mock_server, run};

const DATA_FRAME: u8 = 0;
const HEADERS_FRAME: u8 = 1;
const RST_STREAM_FRAME: u8 = 3;
const SETTINGS_FRAME: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// Asserts that `cause` is reported for each kind of call: a streamed request, a status call and an admin call.
fn assert_error_cause(endpoint: &str, flags: &[&str], cause: &str) {
    let start = |subcommand: [&str; 2]| {
        BackgroundProcess::start(
            leasehold().args(subcommand).args(["--endpoints", endpoint, "--timeout", "2s"]).args(flags),
        )
    };
    let subcommands = [["get", "a"], ["cluster", "status"], ["cluster", "raise-level"]];
    for (subcommand, running) in subcommands.map(|subcommand| (subcommand, start(subcommand))) {
        let mut failed = running.wait();
        // On a busy machine, a handshake can time out before it reaches the cause.
        eventually(cause, || {
            let is_conclusive = failed.stderr.contains(cause) || !failed.stderr.contains("timed out");
            if !is_conclusive {
                failed = start(subcommand).wait();
            }
            is_conclusive
        });
        assert!(failed.code == 69 && failed.stderr.contains(cause), "{cause}: {failed:?}");
    }
}

/// Builds an HTTP/2 frame for the client's first stream or, for SETTINGS, for the connection.
fn http2_frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let stream = u8::from(kind != SETTINGS_FRAME);
    [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream], payload].concat()
}

fn http2_response(status: &str, body: &str) -> Vec<u8> {
    // HPACK encoding of a literal value for the name at index 8 of the static table, which is `:status`.
    let status = [&[8, 3], status.as_bytes()].concat();
    [http2_frame(HEADERS_FRAME, END_HEADERS, &status), http2_frame(DATA_FRAME, END_STREAM, body.as_bytes())].concat()
}

/// Starts an HTTP/2 server that sends these frames once it has received a request.
fn http2_server(response: Vec<u8>) -> String {
    let respond = move |mut stream: &TcpStream| -> io::Result<()> {
        stream.write_all(&http2_frame(SETTINGS_FRAME, 0, &[]))?;
        stream.read_exact(&mut [0; 24])?;
        let mut header = [0; 9];
        while header[3] != HEADERS_FRAME {
            stream.read_exact(&mut header)?;
            stream.read_exact(&mut vec![0; u16::from_be_bytes([header[1], header[2]]).into()])?;
        }
        stream.write_all(&response)
    };
    mock_server(move |stream| drop(respond(stream)))
}

fn fixed_response_server(response: &'static [u8]) -> String {
    mock_server(move |mut stream| drop(stream.write_all(response)))
}

#[test]
fn errors_identify_proxies_and_closed_connections() {
    let ca = CertificateAuthority::new();
    let tls = ["--tls-ca", &ca.pem_path()];
    let cases = [
        (
            fixed_response_server(b"HTTP/1.1 407 Denied\r\n\r\n"),
            &[][..],
            "HTTP/1 server or proxy responded with \"407 Denied\"",
        ),
        (fixed_response_server(&[0x15, 3, 3, 0, 2, 2, 10]), &[], "or a proxy requires TLS"),
        (fixed_response_server(b""), &[], "closed without a response"),
        (fixed_response_server(b""), &tls, "closed during the TLS handshake"),
        (fixed_response_server(&[0x15, 3, 3, 0, 2, 2, 120]), &tls, "does not offer HTTP/2"),
        (http2_server(http2_response("502", "<html>")), &[], "a proxy responded with HTTP 502 Bad Gateway"),
        (http2_server(http2_response("403", "")), &[], "a proxy rejected the request with HTTP 403"),
        (http2_server(http2_frame(RST_STREAM_FRAME, 0, &[0, 0, 0, 2])), &[], "a proxy reset the request"),
        (http2_server(Vec::new()), &[], "a proxy closed the connection"),
    ];
    std::thread::scope(|scope| {
        for (endpoint, flags, cause) in &cases {
            scope.spawn(move || assert_error_cause(endpoint, flags, cause));
        }
    });
}

#[test]
fn errors_explain_invalid_server_certificates() {
    type EditCertificate = fn(&mut CertificateParams);
    let cases: [(EditCertificate, &str); 6] = [
        (|params| params.not_after = date_time_ymd(2000, 1, 1), " days ago: renew it"),
        (|params| params.not_before = date_time_ymd(3000, 1, 1), "is not valid for another "),
        (|params| params.subject_alt_names.truncate(1), "is not valid for \"127.0.0.1\" (it has node-1)"),
        (|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained), "is a CA certificate"),
        (|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth], "needs both serverAuth"),
        (|_| {}, "was issued by an unknown CA"),
    ];
    std::thread::scope(|scope| {
        for (change, cause) in cases {
            scope.spawn(move || {
                let (ca, other) = (CertificateAuthority::new(), CertificateAuthority::new());
                let flags = ca.issue("node", change);
                let cluster = Cluster::start_subset(1, 1, &flags.each_ref().map(String::as_str));
                let trusted = if cause.contains("unknown CA") { &other } else { &ca };
                assert_error_cause(&cluster.endpoints, &["--tls-ca", &trusted.pem_path()], cause);
            });
        }
    });
}

#[test]
fn serve_check_reports_invalid_certificate_or_key() {
    let ca = CertificateAuthority::new();
    let mut mismatched = ca.issue("node", |_| {});
    let is_ca = ca.issue("other", |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));
    mismatched[3].clone_from(&is_ca[3]);
    for (flags, cause) in [(is_ca, "other.pem is a CA certificate"), (mismatched, "other.key is not the key of")] {
        let checked = run(leasehold().args(["serve", "--check", "--data-dir", "/nowhere/yet"]).args(flags));
        assert!(checked.code == 64 && checked.stderr.contains(cause), "{checked:?}");
    }
}

#[test]
fn denial_reports_expired_or_missing_client_certificate() {
    let ca = CertificateAuthority::new();
    let valid = ca.issue("node", |_| {});
    let expired = ca.issue("client", |params| params.not_after = date_time_ymd(2000, 1, 1));
    let cluster = Cluster::start_subset(1, 1, &valid.each_ref().map(String::as_str));
    eventually("required tokens", || run(cluster.command(["access", "require", "on"]).args(&valid)).code == 0);
    for subcommand in [["get", "a"], ["cluster", "raise-level"]] {
        let denied = run(cluster.command(subcommand).args(&expired));
        assert!(
            denied.code == 65 && denied.stderr.contains("client.pem or a CA in its chain has expired"),
            "{denied:?}"
        );
    }
    let peer_port = cluster.listen_addresses()[1];
    assert_error_cause(peer_port, &["--tls-ca", &ca.pem_path()], "requires a client certificate");
}
