//! Commands with a field that the applying build does not know.

use std::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::*;
use crate::net::tls::fixture::Place;

#[derive(Default, Serialize, Deserialize)]
struct Traced {
    trace: u8,
}

#[derive(Default, Serialize, Deserialize)]
struct Plain {}

crate::json_codec!(Traced, Plain);

/// Counts its commands, and may offer that count as a digest.
struct Count<C>(u64, bool, PhantomData<fn(C)>);

impl<C: Codec> Application for Count<C> {
    type Command = C;
    type Answer = ();

    fn apply(&mut self, _: C) {
        self.0 += 1;
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.0.encode(into)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes).map(|()| self.0 = u64::from_le_bytes(bytes))
    }

    fn state_digest(&self) -> Option<&dyn StateDigest> {
        self.1.then_some(self)
    }
}

impl<C> StateDigest for Count<C> {
    fn digest(&self) -> StoreResult<u64> {
        Ok(self.0)
    }
}

async fn start_count<C: Codec>(
    place: &Place,
    members: &[Member],
    id: usize,
    has_digest: bool,
) -> Replicated<Count<C>> {
    let settings = founder(&place.0, &id.to_string(), members).unwrap();
    Replicated::start(settings, move || Count(0, has_digest, PhantomData)).await.unwrap()
}

/// [V7-85]
#[tokio::test(flavor = "multi_thread")]
async fn a_new_disk_replays_commands_with_a_field_that_the_service_has_dropped() {
    for has_digest in [false, true] {
        let (place, members, mut earlier, mut later) = (Place::new(), members(3), Vec::new(), Vec::new());
        for id in 1..=3 {
            earlier.push(start_count::<Traced>(&place, &members, id, has_digest).await);
        }
        earlier[0].write_anywhere(&Traced { trace: 1 }, TEST_TIMEOUT).await.unwrap();
        let decree = earlier[0].read_with_decree(|_| ()).await.unwrap().0;
        for member in &earlier {
            member.ready().await.unwrap();
        }
        for member in earlier {
            member.shutdown().await;
        }
        for id in 1..=3 {
            later.push(start_count::<Plain>(&place, &members, id, has_digest).await);
        }
        until(|| {
            later.iter().all(|member| member.inner.replica.shared().service.readable_through() >= decree)
        })
        .await;
        later.pop().unwrap().shutdown().await;
        std::fs::remove_dir_all(place.0.join("3")).unwrap();
        later.push(start_count(&place, &members, 3, has_digest).await);
        later[2].ready().await.unwrap();
        assert_eq!(later[2].read_local(|count| count.0).unwrap(), 1);
        later.iter().for_each(|member| member.replica().unload());
    }
}

/// Nothing would show that its state differs [V7-84].
#[tokio::test(flavor = "multi_thread")]
async fn without_a_digest_a_member_that_was_away_ends_at_a_new_field() {
    let (place, members, mut newer) = (Place::new(), members(3), Vec::new());
    let older = start_count::<Plain>(&place, &members, 3, false).await;
    for id in 1..=2 {
        newer.push(start_count::<Traced>(&place, &members, id, false).await);
    }
    for member in &newer {
        member.ready().await.unwrap();
    }
    older.ready().await.unwrap();
    older.shutdown().await;
    newer[0].write_anywhere(&Traced { trace: 1 }, TEST_TIMEOUT).await.unwrap();
    let older = start_count::<Plain>(&place, &members, 3, false).await;
    assert!(older.ready().await.is_err());
    newer.iter().for_each(|member| member.replica().unload());
}
