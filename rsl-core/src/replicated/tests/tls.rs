//! A set whose members have TLS settings of their own.

use super::*;
use crate::net::tls::fixture::{Authority, Place, pinned};

/// The leader asks a new member with the settings of its replica, and not with those of the process [TLS-3].
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_added_with_tls() {
    let (directory, all) = (Place::new(), members(2));
    let own = Authority::new("root").issue("own");
    let (tls, _certificates) = pinned(&own, &own);
    let start = |settings: Settings| {
        let tls = tls.clone();
        Replicated::start(settings.setup(move |setup| setup.tls(tls.clone())), Texts::default)
    };
    let mut set = vec![start(Settings::new(&directory.0, "1", &all[..1]).unwrap()).await.unwrap()];
    write(&set, "a=1").await;
    set.push(start(Settings::joining(&directory.0, all[1].clone())).await.unwrap());
    let added = tokio::time::timeout(Duration::from_secs(60), set[0].add_member(all[1].clone()));
    added.await.expect("the leader sees the new member catch up").unwrap();
    assert_eq!(set[1].read(|texts| texts.0.len()).await.unwrap(), 1);
    for member in &set {
        member.shutdown().await;
    }
}

/// The same holds for TLS that settings by name have turned on.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_added_with_tls_by_name() {
    let (directory, certificates, all) = (Place::new(), Place::new(), members(2));
    let own = Authority::new("root").issue("own");
    certificates.write("own.pem", own.both());
    let start = |settings: Settings| {
        let (source, thumbprint) = (certificates.0.clone(), own.thumbprint());
        let settings = settings.setup(move |setup| {
            setup.set("tls_certificates", &source).unwrap().set("tls_thumbprints", &thumbprint).unwrap()
        });
        Replicated::start(settings, Texts::default)
    };
    let mut set = vec![start(Settings::new(&directory.0, "1", &all[..1]).unwrap()).await.unwrap()];
    write(&set, "a=1").await;
    set.push(start(Settings::joining(&directory.0, all[1].clone())).await.unwrap());
    let added = tokio::time::timeout(Duration::from_secs(60), set[0].add_member(all[1].clone()));
    added.await.expect("the leader sees the new member catch up").unwrap();
    for member in &set {
        assert!(member.inner.replica.shared().tls.is_enabled());
        member.shutdown().await;
    }
}
