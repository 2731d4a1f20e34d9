//! Derives the sizes of a member's buffers from the memory limit of its process [DEC-16].

use super::table::Row;
use super::{ByteSize, Config};
use crate::limits;

// The parts of a new service. Each is the memory limit divided by this number.
/// Queued requests and queued reads have one each. The requests of a `Replicated` are among its open writes.
const QUEUE: u64 = 32;
const OPEN_WRITES: u64 = 12;
/// The three buffers of `max_cache_len` and the execution queue have one each.
const BUFFER: u64 = 48;
const STREAMS: u64 = 64;
/// The proof of a checkpoint holds the table of keys a second time.
const KEYS: u64 = 8;

/// The size of each buffer of `max_cache_len` at a witness.
#[cfg(feature = "replicated")]
const WITNESS_BUFFER: ByteSize = ByteSize::mib(6);

const _: () = {
    let memory = 1 << 30;
    let total = 2 * memory / QUEUE
        + memory / OPEN_WRITES
        + 4 * memory / BUFFER
        + memory / STREAMS
        + 2 * memory / KEYS;
    assert!(total <= memory / 2, "half of the memory is left for the state and the program");
};

impl Config {
    /// Lowers the defaults that do not fit into the memory of this process.
    pub(crate) fn fit_into_memory(&mut self) {
        let container = if self.is_new_service { limits::container_memory() } else { None };
        if let Some(memory) = limits::memory().into_iter().chain(container).min() {
            self.fit_into(memory);
        }
    }

    /// A value that has been chosen stays. `max_message_size` stays too, because it must be equal at all
    /// members.
    pub(super) fn fit_into(&mut self, memory: u64) {
        let before = self.clone();
        let part = |divisor| ByteSize::bytes(memory / divisor);
        // A ported service has no other part, and full queues leave half of its memory free.
        let (queue, open_writes) = if self.is_new_service { (QUEUE, OPEN_WRITES) } else { (4, 4) };
        if !self.is_chosen(Row::queue_limit) {
            self.queue_limit = self.queue_limit.min(part(queue));
            self.memory_for_writes = Some(part(open_writes).as_bytes());
        }
        if self.is_new_service {
            // The legacy interfaces pass every parameter, so a choice cannot be told from the default.
            if self.max_cache_len == Config::defaults(Default::default()).max_cache_len {
                self.max_cache_len = self.max_cache_len.min(part(BUFFER).max(ByteSize::mib(1)));
            }
            if !self.is_chosen(Row::stream_memory) {
                self.stream_memory = self.stream_memory.min(part(STREAMS));
            }
            if !self.is_chosen(Row::key_memory) && part(KEYS) < self.key_memory {
                self.key_share = Some(part(KEYS).as_bytes());
            }
        }
        if *self != before {
            tracing::info!(
                memory_limit = %ByteSize::bytes(memory),
                queue_limit = %self.queue_limit,
                open_writes = self.memory_for_writes,
                max_cache_len = %self.max_cache_len,
                stream_memory = %self.stream_memory,
                keys = self.key_share,
                "the bounds follow the memory limit"
            );
        }
    }

    /// Makes these the settings of a witness, which is meant for a small machine [V7-72].
    #[cfg(feature = "replicated")]
    pub(crate) fn for_witness(&mut self) {
        self.is_witness = true;
        // It has no program around it that could start it again.
        self.reload_in_place = true;
        if !self.is_chosen(Row::max_cache_len) {
            self.max_cache_len = WITNESS_BUFFER;
        }
    }

    #[cfg(feature = "replicated")]
    pub(crate) const fn choose_key_memory(&mut self, size: ByteSize) {
        self.key_memory = size;
        self.note_choice(Row::key_memory as usize);
    }

    #[cfg(feature = "replicated")]
    pub(crate) const fn choose_stream_memory(&mut self, size: ByteSize) {
        self.stream_memory = size;
        self.note_choice(Row::stream_memory as usize);
    }
}
