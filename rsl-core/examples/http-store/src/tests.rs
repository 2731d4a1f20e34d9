//! The handlers and the store on three members.

use rsl_core::testing::TestSet;

use super::*;

async fn text(response: Response) -> (StatusCode, String) {
    let status = response.status();
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
    (status, String::from_utf8(body.into()).unwrap())
}

#[tokio::test]
async fn every_member_shows_a_write_at_once() {
    let set = TestSet::start(3, Store::default).await;
    let (at, key) = (|member| State(set.member(member).clone()), || Path("colour".to_owned()));
    let ok = |text: &str| (StatusCode::OK, text.to_owned());
    assert_eq!(
        text(put(at(0), key(), HeaderMap::new(), "red".to_owned()).await).await,
        ok(r#"{"before":null}"#)
    );
    assert_eq!(text(read(at(1), key()).await).await, ok("red"));
    assert_eq!(text(delete(at(2), key(), HeaderMap::new()).await).await, ok(r#"{"before":"red"}"#));
    assert_eq!(read(at(0), key()).await.status(), StatusCode::NOT_FOUND);
}

fn waiting(millis: &str) -> HeaderMap {
    HeaderMap::from_iter([("timeout-ms".parse().unwrap(), millis.parse().unwrap())])
}

#[test]
fn the_client_sets_the_timeout() {
    assert_eq!(timeout_of(&HeaderMap::new()), Some(DEFAULT_TIMEOUT));
    assert_eq!(timeout_of(&waiting("1500")), Some(Duration::from_millis(1500)));
    assert_eq!(timeout_of(&waiting("9999999")), Some(MAX_TIMEOUT));
    assert_eq!(["0", "-1", "2s"].map(|wrong| timeout_of(&waiting(wrong))), [None; 3]);
}

/// The member has room for one write, which stays open because the other member is down.
#[tokio::test]
async fn a_busy_member_asks_for_a_pause() {
    let small = |settings: Settings| settings.setup(|setup| setup.set("queue_limit", "1").unwrap());
    let mut set = TestSet::start(2, Store::default).await.with(small).await;
    set.stop(1).await;
    let offer = || delete(State(set.member(0).clone()), Path("colour".to_owned()), waiting("200"));
    let (_, second) = tokio::join!(biased; offer(), offer());
    assert_eq!(second.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(second.headers()[RETRY_AFTER], "1");
}

#[tokio::test]
async fn the_store_keeps_the_contract_through_random_faults() {
    let command = |number: u64| {
        let key = format!("key {}", number % 8);
        if number.is_multiple_of(3) {
            Command::Delete { key }
        } else {
            Command::Put { key, value: number.to_string() }
        }
    };
    let mut set = TestSet::start(3, Store::default).await;
    assert_eq!(set.shake(1, 4, command, |store| store.0.clone()).await, Ok(()));
}

#[tokio::test]
async fn the_program_ends_with_its_replica() {
    let set = TestSet::start(1, Store::default).await;
    set.member(0).shutdown().await;
    let error = serve(set.member(0), std::future::pending()).await.unwrap_err();
    assert!(error.to_string().contains("Unloaded"), "{error}");
}
