//! Repeated requests of clients that the set has forgotten.

use super::late::begin;
use super::*;
use crate::net::tls::fixture::Place;
use crate::node::replicated::Kind;

/// The clients that the table remembers.
const MANY: u64 = 10_000;

/// Counts commands.
#[derive(Default)]
struct Count(u64);

impl Application for Count {
    type Command = ();
    type Answer = ();

    fn apply(&mut self, (): ()) {
        self.0 += 1;
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.0.encode(into)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        u64::decode(&bytes).map(|count| self.0 = count)
    }
}

async fn only_member(directory: &Path, members: &[Member]) -> Replicated<Count> {
    let settings = founder(directory, "1", members).unwrap();
    let only = [Replicated::start(settings, Count::default).await.unwrap()];
    leader(&only).await;
    let [only] = only;
    only
}

const fn first_of(client: u64) -> RequestId {
    RequestId { client, number: 1 }
}

/// The first request of each of these clients, all at once.
async fn write_all(only: &Replicated<Count>, clients: impl Iterator<Item = u64>) {
    let write = |client| {
        let only = only.clone();
        async move { only.write_once(first_of(client), &()).await.unwrap() }
    };
    clients.map(write).collect::<tokio::task::JoinSet<()>>().join_all().await;
}

/// Client 0 and `MANY` others have made one request each. A checkpoint of so many has no room for the hashes
/// of their commands.
async fn assert_first_is_forgotten(only: &Replicated<Count>, is_from_checkpoint: bool) {
    let error = only.write_once(first_of(0), &()).await.unwrap_err();
    assert!(matches!(error, WriteError::Forgotten { up_to: 1 }) && !error.is_not_executed(), "{error}");
    let repeat = only.write_once(first_of(MANY), &()).await;
    if is_from_checkpoint {
        assert!(matches!(repeat, Err(WriteError::MaybeOtherCommand)), "{repeat:?}");
    } else {
        repeat.unwrap();
    }
    assert_eq!(only.read(|count| count.0).await, Ok(MANY + 1));
}

/// The repeat is refused, also after a replay and after a checkpoint. New requests are executed.
#[tokio::test]
async fn the_repeat_of_a_forgotten_client_is_not_executed() {
    let (directory, members) = (Place::new(), members(1));
    let mut only = only_member(&directory.0, &members).await;
    write_all(&only, 0..1).await;
    write_all(&only, 1..=MANY).await;
    for has_checkpoint in [false, true] {
        assert_first_is_forgotten(&only, false).await;
        only.shutdown().await;
        only = only_member(&directory.0, &members).await;
        assert_first_is_forgotten(&only, has_checkpoint).await;
        only.checkpoint().await.unwrap();
    }
    only.write_once(RequestId { client: 0, number: 2 }, &()).await.unwrap();
    only.write_once(first_of(MANY + 1), &()).await.unwrap();
    assert_eq!(only.read(|count| count.0).await, Ok(MANY + 3));
    only.shutdown().await;
}

/// Nothing is executed yet when the repeat arrives, after enough requests to make the set forget its client.
#[tokio::test]
async fn a_repeat_in_a_long_queue_is_not_executed() {
    let directory = Place::new();
    let only = only_member(&directory.0, &members(1)).await;
    write_all(&only, MANY + 1..MANY + 2).await;
    let clients = (0..=MANY).chain([0]);
    let mut calls: Vec<_> = clients.map(|client| Box::pin(only.write_once(first_of(client), &()))).collect();
    // A reader keeps the commands from being applied.
    only.read_unchecked(|_| calls.iter_mut().for_each(|call| begin(call.as_mut())));
    for call in calls {
        // The repeat gets either, depending on how far the execution is.
        assert!(matches!(call.await, Ok(()) | Err(WriteError::Forgotten { .. })));
    }
    assert_eq!(only.read(|count| count.0).await, Ok(MANY + 2));
    only.shutdown().await;
}

/// A stored log can hold the repeat of a forgotten client, which its set has executed. So a replay does too.
#[tokio::test]
async fn a_logged_repeat_is_executed_again() {
    let directory = Place::new();
    let only = only_member(&directory.0, &members(1)).await;
    let submit = |client| {
        let request = encode(Kind::Numbered(first_of(client)), None, &(), u64::MAX, true).unwrap();
        only.submit(request).unwrap()
    };
    let calls: Vec<_> = (0..=MANY).chain([MANY, 0]).map(submit).collect();
    for call in calls {
        call.await.unwrap();
    }
    assert_eq!(only.read(|count| count.0).await, Ok(MANY + 2));
    only.shutdown().await;
}

/// Every later release opens a checkpoint with forgotten clients.
#[tokio::test]
async fn a_kept_directory_knows_its_forgotten_client() {
    let directory = Place::new();
    let own = directory.0.join("1");
    std::fs::create_dir(&own).unwrap();
    for file in
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/directories/forgotten-client").read_dir().unwrap()
    {
        let file = file.unwrap();
        std::fs::write(own.join(file.file_name()), std::fs::read(file.path()).unwrap()).unwrap();
    }
    let only = only_member(&directory.0, &members(1)).await;
    assert_first_is_forgotten(&only, true).await;
    only.shutdown().await;
}
