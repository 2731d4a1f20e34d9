//! Adapts a typed application, in memory or on disk, to the node's `Core`, which works with bytes.

use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::marker::PhantomData;
use std::time::{Duration, Instant, SystemTime};

use super::{Application, Batch, Codec, Snapshot, StateDigest};
use crate::node::replicated::{self as untyped, Store, Time, Traits};

/// If dropping a state takes this long, it has freed enough memory to be worth trimming the heap. The time
/// stands in for the size of the state, which is unknown.
const LARGE_STATE_DROP: Duration = Duration::from_millis(5);

/// What a [`Replicated`](super::Replicated) can hold: every [`Application`], and [`OnDisk`](super::OnDisk).
/// Do not implement it.
pub trait Replicable: Send + Sync + 'static {
    /// The type of the commands that change the state.
    type Command: Codec;
    /// The type of the result that a write returns.
    type Answer: Codec;

    #[doc(hidden)]
    fn keeps_time(&mut self) -> bool;
    #[doc(hidden)]
    fn own_version(&self) -> u32;
    #[doc(hidden)]
    fn own_digest_changed_in(&self) -> u32 {
        0
    }
    #[doc(hidden)]
    fn version_for(command: &Self::Command) -> u32
    where
        Self: Sized;
    #[doc(hidden)]
    fn tell_version(&mut self, _: u32) {}
    #[doc(hidden)]
    fn has_unordered_commands(&self) -> bool {
        false
    }
    #[doc(hidden)]
    fn as_digest(&self) -> Option<&dyn StateDigest>;
    #[doc(hidden)]
    fn run_batch(&mut self, batch: Batch<'_, Self::Command, Self::Answer>) -> io::Result<()>;
    #[doc(hidden)]
    fn next_alarm(&mut self) -> io::Result<Option<SystemTime>>;
    #[doc(hidden)]
    fn take_snapshot(&self) -> io::Result<Option<Snapshot>>;
    #[doc(hidden)]
    fn take_snapshot_with_digest(&self) -> io::Result<Option<(Snapshot, Option<u64>)>> {
        Ok(self.take_snapshot()?.map(|snapshot| (snapshot, None)))
    }
    #[doc(hidden)]
    fn write_state(&self, into: &mut dyn Write) -> io::Result<()>;
    #[doc(hidden)]
    fn write_state_with_digest(&self, into: &mut dyn Write) -> io::Result<Option<u64>> {
        self.write_state(into).map(|()| None)
    }
    #[doc(hidden)]
    fn read_state(&mut self, from: &mut dyn Read) -> io::Result<()>;
    #[doc(hidden)]
    fn as_store(&mut self) -> Option<&mut dyn Store>;
}

impl<A: Application> Replicable for A {
    type Command = A::Command;
    type Answer = A::Answer;

    fn keeps_time(&mut self) -> bool {
        self.timed().is_some()
    }

    fn own_version(&self) -> u32 {
        self.service_version()
    }

    fn own_digest_changed_in(&self) -> u32 {
        self.digest_changed_in_service_version()
    }

    fn version_for(command: &A::Command) -> u32 {
        A::required_version(command)
    }

    fn tell_version(&mut self, version: u32) {
        self.use_set_version(version);
    }

    fn as_digest(&self) -> Option<&dyn StateDigest> {
        self.state_digest()
    }

    fn run_batch(&mut self, batch: Batch<'_, A::Command, A::Answer>) -> io::Result<()> {
        self.use_set_version(batch.version());
        if let Some(timed) = self.timed() {
            timed.advance(batch.time());
        }
        drop(batch.run(|command, _| Ok::<_, Infallible>(self.apply(command))));
        Ok(())
    }

    fn next_alarm(&mut self) -> io::Result<Option<SystemTime>> {
        Ok(self.timed().and_then(|timed| timed.alarm()))
    }

    fn take_snapshot(&self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshot())
    }

    fn take_snapshot_with_digest(&self) -> io::Result<Option<(Snapshot, Option<u64>)>> {
        Ok(self.snapshot_with_digest())
    }

    fn write_state(&self, into: &mut dyn Write) -> io::Result<()> {
        self.save(into)
    }

    fn write_state_with_digest(&self, into: &mut dyn Write) -> io::Result<Option<u64>> {
        self.save_with_digest(into)
    }

    fn read_state(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.load(from)
    }

    fn as_store(&mut self) -> Option<&mut dyn Store> {
        None
    }
}

/// A wrapper that implements the core's traits for an application or an answer.
pub(super) struct Typed<T>(pub(super) T);

pub(super) type State<A> = untyped::State<Typed<A>>;

impl<T: Codec> untyped::Answer for Typed<T> {
    #[inline]
    fn encode(&self, into: &mut Vec<u8>) -> io::Result<()> {
        self.0.encode(into)
    }

    fn decode(bytes: &[u8]) -> io::Result<Self> {
        T::decode(bytes).map(Typed)
    }
}

impl<A: Replicable> untyped::ByteApplication for Typed<A> {
    type Answer = Typed<A::Answer>;

    fn traits(&mut self) -> Traits {
        Traits {
            keeps_time: self.0.keeps_time(),
            has_digest: self.0.as_digest().is_some(),
            digest_scheme: self.0.as_digest().map_or(0, StateDigest::scheme),
            version: self.0.own_version(),
            digest_changed_in: self.0.own_digest_changed_in(),
            has_unordered_commands: self.0.has_unordered_commands(),
        }
    }

    fn loaded(&mut self, version: u32) {
        self.0.tell_version(version);
    }

    fn digest(&self) -> io::Result<u64> {
        self.0
            .as_digest()
            .ok_or_else(|| io::Error::other("it offers none any more"))?
            .digest()
            .map_err(io::Error::other)
    }

    fn apply(&mut self, untyped: untyped::Batch<'_, Self::Answer>) -> io::Result<()> {
        self.0.run_batch(Batch { untyped, command: PhantomData })
    }

    fn alarm(&mut self) -> io::Result<Option<Time>> {
        Ok(self.0.next_alarm()?.map(Time::reaching))
    }

    fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        self.0.take_snapshot()
    }

    fn snapshot_with_digest(&self) -> io::Result<Option<(Snapshot, Option<u64>)>> {
        self.0.take_snapshot_with_digest()
    }

    fn save(&self, into: &mut dyn Write) -> io::Result<()> {
        self.0.write_state(into)
    }

    fn save_with_digest(&self, into: &mut dyn Write) -> io::Result<Option<u64>> {
        self.0.write_state_with_digest(into)
    }

    fn load(&mut self, from: &mut dyn Read) -> io::Result<()> {
        self.0.read_state(&mut rsl_heap::GrowingAhead::new(from))
    }

    fn as_store(&mut self) -> Option<&mut dyn Store> {
        self.0.as_store()
    }

    fn discard(self) {
        let begun = Instant::now();
        drop(self);
        if begun.elapsed() >= LARGE_STATE_DROP {
            rsl_heap::trim();
        }
    }
}
