//! Tests with the chain engine of Windows. It gets a root of its own, so that the stores of the machine stay
//! as they are.

use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::sync::OnceLock;

use rcgen::{CertificateParams, CrlDistributionPoint, ExtendedKeyUsagePurpose, date_time_ymd};
use rsl_windows_chain::Engine;
use rustls::pki_types::UnixTime;

use super::*;
use crate::tls::Thumbprint;
use crate::tls::files::Certificates;
use crate::tls::policy::{PeerRole, Policy, Rules, SubjectRule};

/// Judges a peer by its subject and this issuer.
fn judge(engine: Engine, issuer: &Authority, peer: &Identity, rules: Rules) -> Result<&'static str, String> {
    let rule = SubjectRule { subject: "peer".to_owned(), issuers: vec![Thumbprint::sha1(&issuer.der)] };
    let certificates = Certificates { engine: Some(engine), ..Certificates::default() };
    let policy = Policy::new(Rules { subjects: vec![Some(rule), None], ..rules }, &certificates);
    let judge = |role| policy.judge(&peer.der[..].into(), &[issuer.der[..].into()], role, UnixTime::now());
    judge(PeerRole::Client).and(judge(PeerRole::Server))
}

/// [TLS-17] [TLS-18] [TLS-36]
#[test]
fn windows_validates_chains() {
    let (root, impostor) = (Authority::new("root"), Authority::new("root"));
    let engine = || Engine::with_roots(vec![root.der.clone()]);
    let (strict, lenient) = (Rules::default, || Rules { validate_chain: false, ..Rules::default() });
    let peer = root.issue("peer");
    assert_eq!(judge(engine(), &root, &peer, strict()), Ok("subject A"));
    let expired = root.issue_with("peer", |with| with.not_after = date_time_ymd(2002, 1, 1));
    let signer =
        root.issue_with("peer", |with| with.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning]);
    for (engine, peer) in [(Engine::default(), &peer), (engine(), &expired), (engine(), &signer)] {
        assert!(judge(engine.clone(), &root, peer, strict()).unwrap_err().contains("Windows reports"));
        judge(engine, &root, peer, lenient()).unwrap();
    }
    judge(engine(), &root, &impostor.issue("peer"), lenient()).unwrap_err();
}

/// Windows fetches the list that a certificate names [TLS-19].
#[test]
fn windows_refuses_revoked_certificates() {
    static URL: OnceLock<String> = OnceLock::new();
    fn name_list(parameters: &mut CertificateParams) {
        parameters.crl_distribution_points =
            vec![CrlDistributionPoint { uris: vec![URL.get().unwrap().clone()] }];
    }
    let root = Authority::new("root");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    // Windows keeps lists by their address.
    URL.set(format!("http://{address}/{}.crl", root.thumbprint())).unwrap();
    let (good, stolen) = (root.issue_with("peer", name_list), root.issue_with("peer", name_list));
    let list = root.revoke(&stolen);
    let server = std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let request =
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            if request.count() == 0 {
                return;
            }
            let head =
                format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", list.len());
            stream.write_all(&[head.as_bytes(), &list].concat()).unwrap();
        }
    });
    let judge = |peer, check_revocation| {
        let rules = Rules { check_revocation, ..Rules::default() };
        judge(Engine::with_roots(vec![root.der.clone()]), &root, peer, rules)
    };
    judge(&good, true).unwrap();
    assert!(judge(&stolen, true).unwrap_err().contains("revoked"));
    judge(&stolen, false).unwrap();
    drop(TcpStream::connect(address).unwrap());
    server.join().unwrap();
}

/// An issuer that the peer does not send may be in the store, without its key [TLS-18].
#[test]
fn issuers_in_the_store_complete_a_chain() {
    let root = Authority::new("root");
    let middle = root.delegate("middle", |_| {});
    let peer = middle.issue("peer");
    let certificates = Certificates {
        engine: Some(Engine::with_roots(vec![root.der.clone()])),
        intermediates: vec![middle.der.clone().into()],
        ..Certificates::default()
    };
    let rules = Rules { thumbprints: vec![Some(Thumbprint::sha1(&peer.der)), None], ..Rules::default() };
    let policy = Policy::new(rules, &certificates);
    policy.judge(&peer.der[..].into(), &[], PeerRole::Client, UnixTime::now()).unwrap();
}

/// A store leaves chains to Windows [TLS-9].
#[test]
fn a_store_uses_the_engine() {
    let source = CertificateSource::WindowsStore("CurrentUser/MY".to_owned());
    assert!(source.read().unwrap().decode().engine.is_some());
}
