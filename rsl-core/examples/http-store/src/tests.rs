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
    assert_eq!(text(put(at(0), key(), "red".to_owned()).await).await, ok(r#"{"before":null}"#));
    assert_eq!(text(read(at(1), key()).await).await, ok("red"));
    assert_eq!(text(delete(at(2), key()).await).await, ok(r#"{"before":"red"}"#));
    assert_eq!(read(at(0), key()).await.status(), StatusCode::NOT_FOUND);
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
