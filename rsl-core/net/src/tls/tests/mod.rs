//! Tests of settings, files and policy. Connections are tested with the packet service and the learn port.

#[cfg(unix)]
mod openssl;
mod policy;
mod renewal;
mod revocation;
mod secret;
#[cfg(windows)]
mod windows;

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};

use super::fixture::{Authority, Identity, Place};
#[cfg(unix)]
use super::pkcs12;
use super::{CertificateSource, Session, Tls};

/// Bytes from one end to the other.
#[derive(Default)]
struct Pipe {
    arrived: VecDeque<u8>,
    left: Vec<u8>,
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.arrived.is_empty() {
            Err(io::ErrorKind::WouldBlock.into())
        } else {
            self.arrived.read(buffer)
        }
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.left.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A whole handshake in memory.
fn connect(client: &Tls, server: &Tls) -> io::Result<()> {
    let mut client = Session::client(client, SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 1))?.unwrap();
    let mut server = Session::server(server)?.unwrap();
    let (mut near, mut far) = (Pipe::default(), Pipe::default());
    for _ in 0..10 {
        client.handshake(&mut near)?;
        far.arrived.extend(near.left.drain(..));
        server.handshake(&mut far)?;
        near.arrived.extend(far.left.drain(..));
    }
    assert!(client.is_ready() && server.is_ready());
    Ok(())
}

/// A connection in memory: the client and the server, each with its end of the pipe.
struct Link([(Session, Pipe); 2]);

impl Link {
    /// Both ends have taken their settings, and sent nothing yet.
    fn new(client: &Tls, server: &Tls) -> Link {
        let client = Session::client(client, SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 1));
        Link([client, Session::server(server)].map(|session| (session.unwrap().unwrap(), Pipe::default())))
    }

    #[track_caller]
    fn open(client: &Tls, server: &Tls) -> Link {
        let mut link = Link::new(client, server);
        assert_eq!(link.errors(), ["", ""]);
        link
    }

    /// Completes the handshake, and has each end send a byte. Returns the first error of each end, or an
    /// empty text. Without an error both bytes arrive, and an end with an error receives none.
    fn errors(&mut self) -> [String; 2] {
        let mut errors = [String::new(), String::new()];
        let (mut sent, mut received) = ([0; 2], [0; 2]);
        for end in [0, 1].repeat(10) {
            let (session, pipe) = &mut self.0[end];
            let mut step = || {
                if session.handshake(pipe)? && sent[end] == 0 {
                    sent[end] = session.write(&[io::IoSlice::new(b"x")])?;
                    session.flush(pipe)?;
                }
                received[end] += session.read(pipe, &mut [0])?;
                io::Result::Ok(())
            };
            if errors[end].is_empty()
                && let Err(error) = step()
                && error.kind() != io::ErrorKind::WouldBlock
            {
                errors[end] = error.to_string();
            }
            let bytes = std::mem::take(&mut pipe.left);
            self.0[1 - end].1.arrived.extend(bytes);
        }
        assert_eq!(received, if errors == ["", ""] { [1, 1] } else { [0, 0] }, "{errors:?}");
        errors
    }
}

/// Settings with these thumbprints. `validate`: with chain and revocation.
fn settings(place: &Place, [a, b]: [&str; 2], validate: bool) -> Tls {
    let tls = Tls::plain();
    tls.set_source(place.source()).unwrap();
    tls.set_thumbprints(Some(a), Some(b), validate, validate).unwrap();
    tls
}

/// The ways in which editors, shells and copying change a text file.
fn as_people_save_it(text: &str) -> Vec<Vec<u8>> {
    let utf16 = |mark: &str, unit: fn(u16) -> [u8; 2]| {
        format!("{mark}{text}").encode_utf16().flat_map(unit).collect()
    };
    let mut forms: Vec<Vec<u8>> = vec![
        utf16("\u{feff}", u16::to_le_bytes),
        utf16("\u{feff}", u16::to_be_bytes),
        utf16("", u16::to_le_bytes),
    ];
    forms.extend(["\n", "\r\n", "\r", "\n\n", " \n\t", " ", ""].map(|end| text.replace('\n', end).into()));
    forms.push(text.replace("-----BEGIN", "\u{feff}-----BEGIN").into());
    forms.push([b"0 Gr\xfc\xdfe\n", text.as_bytes(), b"\x1a"].concat());
    forms
}

/// Settings are refused as a whole: earlier ones stay in force, and without earlier ones there is no
/// connection at all [TLS-4] [TLS-7] [TLS-8] [HARD-704] [HARD-707] [DEC-7].
#[test]
fn a_refused_call_changes_nothing() {
    let (authority, place) = (Authority::new("root"), Place::new());
    let (own, other) = (authority.issue("own"), authority.issue("other"));
    place.write("own.pem", own.both());
    let (a, b) = (own.thumbprint(), other.thumbprint());
    let tls = Tls::plain();
    tls.set_source(place.source()).unwrap();
    assert!(!tls.is_enabled() && !tls.is_refusing());
    // Well-formed, but no such certificate is here.
    let error = tls.set_thumbprints(Some(&b), None, true, true).unwrap_err().to_string();
    assert!(error.contains(&b) && error.contains(&a), "names what is missing and what is there: {error}");
    assert!(tls.is_refusing());
    tls.set_subjects(None, None, true).unwrap();
    assert!(tls.is_refusing(), "the request for TLS stays");
    tls.set_thumbprints(None, None, true, true).unwrap();
    assert!(!tls.is_refusing() && !tls.is_enabled());

    tls.set_thumbprints(None, Some(&a), false, false).unwrap();
    assert!(tls.is_enabled(), "B alone works [HARD-706]");
    for (first, second) in [(Some("x"), None), (Some(&a[..]), Some("\u{200e}")), (Some(&b), Some(&b))] {
        tls.set_thumbprints(first, second, false, false).unwrap_err();
        assert!(tls.is_enabled(), "the earlier settings are in force");
    }
    tls.set_subjects(Some(("own", "")), None, false).unwrap_err();
    assert!(tls.is_enabled());
    assert!(tls.certificate_expires() > Some(std::time::SystemTime::now()));
    tls.set_subjects(Some(("own", &authority.thumbprint())), None, true).unwrap();
    tls.set_thumbprints(None, None, false, false).unwrap();
    assert!(tls.is_enabled(), "the subject is still configured [TLS-3] [HARD-703]");
    tls.set_subjects(None, None, true).unwrap();
    assert!(!tls.is_enabled() && !tls.is_refusing(), "nothing is configured any more");
}

/// What the legacy library overlooks does no harm here either [HARD-701] [HARD-705] [HARD-708].
#[test]
fn settings_that_work_with_legacy_work() {
    let (authority, place, elsewhere) = (Authority::new("root"), Place::new(), Place::new());
    let (own, peer) = (authority.issue("own"), authority.issue("peer"));
    place.write("own.pem", own.both() + &authority.pem);
    elsewhere.write("peer.pem", peer.both());
    let (a, root) = (own.thumbprint(), authority.thumbprint());
    let peer = settings(&elsewhere, [&peer.thumbprint(), &a], false);

    let tls = settings(&place, [&format!("{a}\n"), &"x".repeat(40)], false);
    connect(&tls, &tls).unwrap();
    let error = tls.set_thumbprints(Some(&format!(" {a}")), None, false, false).unwrap_err();
    assert!(error.to_string().contains("a space at position 1"), "{error}");
    for (list, is_accepted) in
        [(String::new(), false), (format!("{root}; {a}"), true), (format!("{root};"), true)]
    {
        tls.set_subjects(Some(("peer", &list)), None, true).unwrap();
        connect(&tls, &tls).unwrap();
        assert_eq!(connect(&peer, &tls).is_ok(), is_accepted, "{list}");
    }

    let subjects_first = Tls::plain();
    subjects_first.set_source(place.source()).unwrap();
    subjects_first.set_subjects(Some(("peer", &root)), None, true).unwrap_err();
    assert!(subjects_first.is_refusing());
    subjects_first.set_thumbprints(Some(&a), None, true, true).unwrap();
    connect(&peer, &subjects_first).unwrap();
}

/// Subjects alone protect connections: the certificate with that subject is shown [DEC-8] [HARD-701].
#[test]
fn subjects_alone_choose_a_certificate() {
    let (authority, place) = (Authority::new("root"), Place::new());
    place.write("own.pem", authority.issue("member").both());
    let tls = Tls::plain();
    tls.set_source(place.source()).unwrap();
    let issuer = authority.thumbprint();
    tls.set_subjects(Some(("another", &issuer)), None, true).unwrap_err();
    assert!(tls.is_refusing());
    tls.set_thumbprints(None, None, true, true).unwrap();
    assert!(!tls.is_refusing() && !tls.is_enabled(), "TLS is given up [TLS-4]");
    tls.set_subjects(Some(("another", &issuer)), Some(("member", &issuer)), true).unwrap();
    assert!(tls.is_enabled());
}

/// Keys and certificates are found in any file, as people save them [TLS-34].
#[test]
fn certificates_are_found_in_any_file() {
    let authority = Authority::new("root");
    let middle = authority.delegate("middle", |_| {});
    let own = middle.issue("own");
    let works = |files: &[(&str, &[u8])]| {
        let place = Place::new();
        files.iter().for_each(|(name, bytes)| place.write(name, bytes));
        let tls = settings(&place, [&own.thumbprint(); 2], true);
        connect(&tls, &tls)
    };
    for bundle in as_people_save_it(&format!("{}{}{}{}", authority.pem, own.key, own.pem, middle.pem)) {
        works(&[("all in one.PEM", &bundle), ("notes.txt", b"no certificate")]).unwrap();
    }
    let key = rcgen::KeyPair::from_pem(&own.key).unwrap().serialize_der();
    let bare = data_encoding::BASE64_MIME.encode(&own.der);
    let issuers = [&middle.der[..], &authority.der].concat();
    works(&[("a.der", &key), ("b.cer", bare.as_bytes()), ("c.CRT", &issuers)]).unwrap();
    let chain = own.both() + &middle.pem;
    works(&[("own.pem", chain.as_bytes()), ("root.pem.old", authority.pem.as_bytes())]).unwrap_err();
}

/// A directory can hold damaged files and those of other programs. They are named when the own certificate is
/// missing.
#[test]
fn unusable_files_do_not_hide_others() {
    let place = Place::new();
    let own: Identity = Authority::new("root").issue("own");
    let broken = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    place.write("broken.pem", broken);
    place.write("other.PFX", "0 is no archive");
    place.write("empty.key", "");
    std::fs::create_dir(place.0.join("old.pem")).unwrap();
    let tls = Tls::plain();
    tls.set_source(place.source()).unwrap();
    let error = tls.set_thumbprints(Some(&own.thumbprint()), None, false, false).unwrap_err().to_string();
    assert!(error.contains("broken.pem") && error.contains("other.PFX"), "{error}");
    place.write("own.pem", format!("{}{broken}{}", &own.key[..100], own.both()));
    tls.set_thumbprints(Some(&own.thumbprint()), None, false, false).unwrap();
    connect(&tls, &tls).unwrap();
    place.write("any name", own.both());
    tls.set_source(CertificateSource::File(place.0.join("any name"))).unwrap();
}

/// PKCS#12 files in the forms that Windows and OpenSSL write, with a password and without [TLS-34].
#[cfg(unix)]
#[test]
fn pkcs12_files_are_read() {
    use std::process::Command;
    let place = Place::new();
    let identity = Authority::new("root").issue("own");
    place.write("own", identity.both());
    let triple_des = ["-certpbe", "PBE-SHA1-3DES", "-keypbe", "PBE-SHA1-3DES", "-macalg", "sha1"];
    for (password, form) in [("", &[][..]), ("secret", &[]), ("", &triple_des), ("p\u{e4}ss", &triple_des)] {
        let made = Command::new("openssl")
            .args(["pkcs12", "-export", "-in"])
            .arg(place.0.join("own"))
            .args(form)
            .arg("-passout")
            .arg(format!("pass:{password}"))
            .arg("-out")
            .arg(place.0.join("own.pfx"))
            .output()
            .expect("this test needs the program openssl");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let bytes = std::fs::read(place.0.join("own.pfx")).unwrap();
        let content = pkcs12::read(&bytes, password).unwrap();
        assert_eq!((content.keys.len(), content.certificates), (1, vec![identity.der.clone()]));
        let error = pkcs12::read(&bytes, "another").err().unwrap().to_string();
        assert!(error.contains("RSL_TLS_PASSWORD"), "{error}");
        if password.is_empty() {
            let tls = Tls::plain();
            tls.set_source(place.source()).unwrap();
            tls.set_thumbprints(Some(&identity.thumbprint()), None, false, false).unwrap();
        }
    }
}

/// [TLS-34]
#[test]
fn a_source_is_a_directory_or_a_file() {
    let directory = CertificateSource::Directory("/c".into());
    assert_eq!("dir:/c".parse::<CertificateSource>().unwrap(), directory);
    assert_eq!("file:/c".parse::<CertificateSource>().unwrap(), CertificateSource::File("/c".into()));
    assert_eq!("/c".parse::<CertificateSource>().unwrap(), directory);
    assert!("".parse::<CertificateSource>().is_err());
    let store = "winstore:LocalMachine/MY".parse::<CertificateSource>().unwrap();
    assert_eq!(store, CertificateSource::WindowsStore("LocalMachine/MY".to_owned()));
    // Roots are in a store of every Windows system.
    let roots = "winstore:LocalMachine/Root".parse::<CertificateSource>().unwrap().read();
    assert_eq!(roots.is_ok(), cfg!(windows), "only Windows has one: {:?}", roots.err());
    assert!("winstore:Root".parse::<CertificateSource>().unwrap().read().is_err());
}
