//! Certificates, keys and lists that only the program `openssl` makes.

use std::process::Command;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::*;
use crate::tls::Thumbprint;
use crate::tls::policy::{PeerRole, Policy, Rules};
use crate::tls::x509::{display_name, parse};

/// `issue NAME OPTIONS` makes `NAME.pem`, signed by `ca.pem`, with the key in `own.key`.
const AUTHORITY: &str = "
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=root -keyout ca.secret -out ca.pem
    openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-384 -nodes -subj /CN=own -keyout own.key -out own.csr
    issue() { name=$1; shift; openssl x509 -req -in own.csr -CA ca.pem -CAkey ca.secret -CAcreateserial -out $name.pem \"$@\"; }
";

/// Runs a script in a directory, and returns what it prints.
fn run(place: &Place, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(&place.0).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn certificate(place: &Place, name: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(place.0.join(name).with_extension("pem")).unwrap()
}

/// A handshake in which both ends show `NAME.pem`.
fn connect_with(place: &Place, name: &str, validate: bool) -> io::Result<()> {
    let tls = settings(place, [&Thumbprint::sha1(&certificate(place, name)).to_string(); 2], validate);
    connect(&tls, &tls)
}

/// The commands of the manual make a certificate that works, with validation too [TLS-34].
#[test]
fn the_recipe_of_the_manual_works() {
    let manual = include_str!("../../../../../docs/ADMINISTRATION.md");
    let section = manual.split_once("### One certificate for all members").unwrap().1;
    let recipe = section.split_once("```sh\n").unwrap().1.split_once("```").unwrap().0;
    let place = Place::new();
    let printed = run(&place, recipe);
    for validate in [false, true] {
        let tls = settings(&place, [printed.trim(); 2], validate);
        connect(&tls, &tls).unwrap();
    }
}

/// [TLS-20] [TLS-36]
#[test]
fn old_and_unusual_certificates_connect() {
    let place = Place::new();
    let script = "
        with() { echo $2 >extensions; issue $1 -extfile extensions; }
        issue version1
        issue sha1 -sha1
        issue pss -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest
        with policies certificatePolicies=critical,1.2.3.4
        with both 1.3.6.1.4.1.311.21.10=critical,DER:3018300a06082b06010505070301300a06082b06010505070302
        with server 1.3.6.1.4.1.311.21.10=critical,DER:300c300a06082b06010505070301
        with unknown 1.2.3.4=critical,DER:0500
        openssl req -x509 -key own.key -subj /CN=self -out self.pem";
    run(&place, &format!("{AUTHORITY}{script}"));
    for (names, is_valid) in [
        (&["version1", "sha1", "pss", "policies", "both"][..], true),
        (&["server", "unknown", "self"], false),
    ] {
        for name in names {
            connect_with(&place, name, false).expect(name);
            let validated = connect_with(&place, name, true);
            assert_eq!(validated.is_ok(), is_valid, "{name}: {validated:?}");
        }
    }
    // The system trusts the self-signed one, which `openssl req` marks as an authority.
    let own = certificate(&place, "self");
    let rules = Rules { thumbprints: vec![Some(Thumbprint::sha1(&own)), None], ..Rules::default() };
    let policy =
        Policy::with_system_roots(rules, &place.source().read().unwrap().decode(), || vec![own.clone()]);
    policy.judge(&own, &[], PeerRole::Client, UnixTime::now()).unwrap();
}

/// The key of the authority, keys of other programs, and the chain in a PKCS#7 file [TLS-34].
#[test]
fn other_keys_do_no_harm() {
    let place = Place::new();
    let script = "
        issue own
        openssl genrsa -out short.key 1024
        openssl ecparam -genkey -name secp521r1 -out p521.key
        openssl pkey -in own.key -aes256 -passout pass:abcd -out encrypted.key
        openssl ec -in own.key -aes256 -passout pass:abcd -out traditional.key
        ln -s nowhere dangling.pem
        mkfifo pipe.key
        mv ca.secret ca.key
        openssl crl2pkcs7 -nocrl -certfile ca.pem -certfile own.pem -outform DER -out chain.p7b
        rm ca.pem";
    run(&place, &format!("{AUTHORITY}{script}"));
    connect_with(&place, "own", true).unwrap();
    assert_eq!(place.source().read().unwrap().decode().ignored.len(), 6);
}

/// [TLS-19]
#[test]
fn lists_of_version_1_and_in_bundles_count() {
    let place = Place::new();
    let script = "
        issue good
        issue stolen
        : >index
        printf '[ca]\\ndefault_ca=c\\n[c]\\ndatabase=index\\ndefault_md=sha1\\ndefault_crl_days=1\\n' >ca.cnf
        openssl ca -config ca.cnf -cert ca.pem -keyfile ca.secret -revoke stolen.pem
        openssl ca -config ca.cnf -cert ca.pem -keyfile ca.secret -gencrl -out ca.crl";
    let bundle = "openssl crl2pkcs7 -in ca.crl -certfile ca.pem -out ca.p7b; rm ca.crl";
    for script in [&format!("{AUTHORITY}{script}"), bundle] {
        run(&place, script);
        connect_with(&place, "good", true).unwrap();
        assert!(connect_with(&place, "stolen", true).unwrap_err().to_string().contains("is revoked"));
    }
}

/// OpenSSL writes Latin-1 into a T61String. A certificate has one name, also if it repeats an
/// attribute [TLS-17].
#[test]
fn subjects_are_decoded() {
    let place = Place::new();
    let script = "
        printf '[req]\\ndistinguished_name=n\\nstring_mask=MASK:0x4\\n[n]\\n' >req.cnf
        openssl req -x509 -config req.cnf -newkey ed25519 -nodes -utf8 -subj /O=o/CN=m\u{fc}/CN=member -keyout a.key -out a.pem
        openssl req -x509 -key a.key -subj /O=o/OU=unit/OU=member -out b.pem";
    run(&place, script);
    for (file, name) in [("a", "m\u{fc}"), ("b", "unit")] {
        assert_eq!(display_name(&parse(&certificate(&place, file)).unwrap()).unwrap(), name);
    }
}

/// A root has signed itself, as far as that can be checked. Its own name as the issuer is not
/// enough [TLS-36].
#[test]
fn only_self_signed_certificates_are_roots() {
    let place = Place::new();
    let script = "
        root() { name=$1; shift; openssl req -x509 -nodes -subj /CN=root -keyout $name.secret -out $name.pem \"$@\"; }
        root md5 -newkey rsa:2048 -md5
        root short -newkey rsa:1024
        root salt -newkey rsa:2048 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max
        root p521 -newkey ec -pkeyopt ec_paramgen_curve:P-521
        openssl req -new -key own.key -subj /CN=root -out own.csr
        rm own.key
        issue rollover
        echo basicConstraints=CA:TRUE >extensions
        printf 'subjectKeyIdentifier=hash\\nauthorityKeyIdentifier=keyid\\n' >>extensions
        issue unverifiable -md5 -extfile extensions";
    run(&place, &format!("{AUTHORITY}{script}"));
    let found = place.source().read().unwrap().decode();
    for name in ["ca", "md5", "short", "salt", "p521"] {
        assert!(found.roots.contains(&certificate(&place, name)), "{name}");
    }
    for name in ["rollover", "unverifiable"] {
        assert!(found.intermediates.contains(&certificate(&place, name)), "{name}");
    }
}

/// GnuTLS writes the number of an EC key with a zero in front if its first bit is set, and drops its other
/// leading zeroes [TLS-41].
#[test]
fn ec_keys_of_gnutls_connect() {
    // The number stands as it is in the key that `asn1parse` builds.
    let script = r#"
        config() { printf 'asn1=SEQUENCE:%s\n' $1; cat fields; }
        printf '[key]\nv=INT:1\nd=FORMAT:HEX,OCT:%s\nc=EXP:0,OID:%s\n' $number $curve >fields
        config key >key.cnf
        openssl asn1parse -genconf key.cnf -noout -out bare
        openssl req -x509 -key bare -keyform DER -subj /CN=own -out own.pem
        point=$(openssl ec -in bare -inform DER -pubout -outform DER | tail -c $point_size | od -An -v -tx1 | tr -d ' \n')
        printf 'p=EXP:1,FORMAT:HEX,BITSTR:%s\n[pkcs8]\nv=INT:0\na=SEQUENCE:a\nk=OCTWRAP,SEQUENCE:key\n' $point >>fields
        printf '[a]\nk=OID:id-ecPublicKey\nc=OID:%s\n' $curve >>fields
        config $form >key.cnf
        openssl asn1parse -genconf key.cnf -noout -out own.key"#;
    for (curve, size) in [("prime256v1", 32), ("secp384r1", 48)] {
        for number in [format!("00{}", "9a".repeat(size)), "5b".repeat(size - 1)] {
            for form in ["key", "pkcs8"] {
                let place = Place::new();
                let point_size = 2 * size + 1;
                run(
                    &place,
                    &format!("curve={curve} number={number} point_size={point_size} form={form}{script}"),
                );
                connect_with(&place, "own", false).unwrap();
            }
        }
    }
}
