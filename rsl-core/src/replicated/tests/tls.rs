//! A set whose members have TLS settings of their own.

use super::*;
use crate::net::tls::fixture::{Authority, Place, SECRET, pinned};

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
    let mut set = vec![start(founder(&directory.0, "1", &all[..1]).unwrap()).await.unwrap()];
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
    let mut set = vec![start(founder(&directory.0, "1", &all[..1]).unwrap()).await.unwrap()];
    write(&set, "a=1").await;
    set.push(start(Settings::joining(&directory.0, all[1].clone())).await.unwrap());
    let added = tokio::time::timeout(Duration::from_secs(60), set[0].add_member(all[1].clone()));
    added.await.expect("the leader sees the new member catch up").unwrap();
    for member in &set {
        assert!(member.inner.replica.shared().tls.is_enabled());
        member.shutdown().await;
    }
}

/// Each step of the manual leaves a majority that takes writes, and no write is lost [TLS-32] [TLS-38].
#[tokio::test(flavor = "multi_thread")]
async fn a_set_changes_to_a_secret_and_back_one_member_at_a_time() {
    let (directory, secrets, all) = (Place::new(), Place::new(), members(3));
    secrets.write("secret", SECRET);
    let start = |index: usize, has_secret: bool| {
        let file = if has_secret { secrets.0.join("secret") } else { "off".into() };
        let settings = founder(&directory.0, &(index + 1).to_string(), &all).unwrap();
        let settings = settings.setup(move |setup| setup.set("secret_file", &file).unwrap());
        Replicated::start(settings, Texts::default)
    };
    let mut set = Vec::new();
    for index in 0..3 {
        set.push(start(index, false).await.unwrap());
    }
    write(&set, "first=1").await;
    let mut written = 1;
    for has_secret in [true, false] {
        for member in &set {
            assert_eq!(member.read(|texts| texts.0.len()).await.unwrap(), written);
        }
        for (index, majority) in [1..3, 0..2, 0..3].into_iter().enumerate() {
            set[index].shutdown().await;
            set[index] = start(index, has_secret).await.unwrap();
            assert_eq!(set[index].inner.replica.shared().tls.has_secret(), has_secret);
            write(&set[majority], &format!("{has_secret}{index}=1")).await;
            written += 1;
        }
    }
    for member in &set {
        assert_eq!(member.read(|texts| texts.0.len()).await.unwrap(), written);
    }
    for member in &set {
        member.shutdown().await;
    }
}
