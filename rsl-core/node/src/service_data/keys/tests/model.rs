//! Compares the table with plain B-trees, which hold the keys as the releases before 2.0.0 do [V7-62].

use std::collections::{BTreeMap, BTreeSet};

use rsl_core_protocol::engine::Prng;

use super::*;

struct Use {
    until: u64,
    command: u8,
    request: Option<RequestHash>,
}

#[derive(Default)]
struct Model {
    known: BTreeMap<Hash, Use>,
    expiries: BTreeSet<(u64, Hash)>,
    answers: BTreeMap<(u64, Hash), Vec<u8>>,
    answer_bytes: u64,
    ahead: u64,
    has_request_hashes: bool,
}

impl Model {
    fn find(&self, key: Key, command: u8, written: u64, time: u64) -> Option<Result<&[u8], NoAnswer>> {
        let now = time + self.ahead;
        if let Some(first) = self.known.get(&key.hash).filter(|first| now < first.until) {
            let is_repeat = match (first.request, key.request) {
                (Some(first), Some(later)) => first == later,
                _ => first.command == command,
            };
            let answer = self.answers.get(&(first.until, key.hash)).map(Vec::as_slice).ok_or(NoAnswer::Lost);
            return Some(if is_repeat { answer } else { Err(NoAnswer::OtherCommand) });
        }
        if (written + key.turned_back).saturating_add(key.retention) <= now {
            return Some(Err(NoAnswer::KeyExpired));
        }
        let retained = self.known.len() - self.expiries.range(..=(now, [u64::MAX; 2])).count();
        (retained as u64 >= key.memory / KEY_COST).then_some(Err(NoAnswer::KeysFull))
    }

    fn remember(&mut self, key: Key, command: u8, time: u64, answer: Option<&[u8]>) {
        let now = time + self.ahead;
        while let Some(expiry @ (_, hash)) = self.expiries.first().copied().filter(|first| first.0 <= now) {
            self.expiries.remove(&expiry);
            self.known.remove(&hash);
            self.answer_bytes -= self.answers.remove(&expiry).unwrap_or_default().len() as u64;
        }
        let until = now.saturating_add(key.retention);
        self.known.insert(key.hash, Use { until, command, request: key.request });
        self.expiries.insert((until, key.hash));
        self.has_request_hashes |= key.request.is_some();
        if let Some(answer) = answer.filter(|answer| answer.len() as u64 <= key.memory / 2) {
            self.answer_bytes += answer.len() as u64;
            self.answers.insert((until, key.hash), answer.to_vec());
        }
        while self.answer_bytes > key.memory / 2 {
            self.answer_bytes -= self.answers.pop_first().unwrap().1.len() as u64;
        }
    }

    /// The bytes that docs/spec/files.md describes.
    fn saved(&self) -> Vec<u8> {
        let mut bytes = [self.ahead, self.known.len() as u64].map(u64::to_le_bytes).concat();
        for (hash, first) in &self.known {
            let answer = self.answers.get(&(first.until, *hash));
            let command =
                if first.request.is_some() { checksum(&[first.command]) } else { first.command.into() };
            let length = answer.map_or(u64::MAX, |answer| answer.len() as u64);
            bytes.extend([hash[0], hash[1], first.until, command, length].map(u64::to_le_bytes).concat());
            bytes.extend_from_slice(answer.map_or(&[], Vec::as_slice));
            bytes.extend(self.has_request_hashes.then_some(u8::from(first.request.is_some())));
            bytes.extend_from_slice(first.request.as_ref().map_or(&[], |request| request));
        }
        bytes
    }
}

const OUTCOMES: [&str; 7] =
    ["Applied", "Applied in a crowd", "KeyExpired", "KeysFull", "Lost", "OtherCommand", "Repeated"];

/// Runs random requests, with resets of the time, saves and loads between them. Counts each outcome.
fn compare(seed: u64, requests: u32, counts: &mut BTreeMap<String, u32>) {
    let mut random = Prng::new(seed);
    let mut below = |end: u64| random.below(end);
    let names = 1 << (4 + below(14));
    let max_keys = 1 << (3 * below(5));
    let longest_answer = 1 << below(11);
    // With long batches, several chunks expire at the same time.
    let batch_len = 1 << below(11);
    let retentions = 1 + below(4);
    let share_with_hash = below(5);
    let has_endless_keys = below(4) == 0;
    let has_instant_keys = below(4) == 0;

    let mut keys = Keys::default();
    keys.build_index(seed);
    let mut model = Model::default();
    let mut time = 1 << 40;
    for step in 0..requests {
        if below(batch_len) == 0 {
            time += below(3) * below(batch_len + 1);
        }
        if keys.is_on() && below(2000) == 0 {
            let by = below(1000);
            time -= by;
            keys.turn_back(by);
            model.ahead += by;
        }
        let name = below(names);
        let key = Key {
            // Pairs of keys have the same first half.
            hash: [checksum(&(name / 2).to_le_bytes()), name],
            retention: if has_endless_keys && below(500) == 0 {
                u64::MAX
            } else {
                [700, 2, 3000, 701][usize::try_from(below(retentions)).unwrap()]
            },
            // Members may have different settings.
            memory: KEY_COST * if below(300) == 0 { below(2 * max_keys) } else { max_keys },
            turned_back: keys.turned_back(),
            request: (below(4) < share_with_hash).then_some([u8::from(below(8) == 0); 32]),
        };
        // Only a request from the future can be applied without a retention. It expires at once.
        let has_no_retention = has_instant_keys && below(100) == 0;
        let key = if has_no_retention {
            Key { retention: 0, turned_back: key.turned_back + 3, ..key }
        } else {
            key
        };
        let byte = [u8::from(below(8) == 0)];
        let written = time - below(3);
        let found = keys.find((key, command(&byte)), Time(written), Time(time));
        assert_eq!(found, model.find(key, byte[0], written, time), "seed {seed}, step {step}");
        let until = (time + model.ahead).saturating_add(key.retention);
        let is_crowded = || model.expiries.range((until, [0; 2])..=(until, [u64::MAX; 2])).nth(128).is_some();
        let outcome = match found {
            None if is_crowded() => "Applied in a crowd".to_owned(),
            None => "Applied".to_owned(),
            Some(Ok(_)) => "Repeated".to_owned(),
            Some(Err(why)) => format!("{why:?}"),
        };
        *counts.entry(outcome).or_default() += 1;

        if found.is_none() {
            let mut answer = step.to_le_bytes().repeat(256);
            answer.truncate(below(longest_answer).try_into().unwrap());
            let answer = (below(20) > 0).then_some(&answer[..]);
            keys.apply((key, command(&byte)), Time(time), answer);
            model.remember(key, byte[0], time, answer);
            keys.check_invariants();
        }
        if keys.is_on() && (below(500) == 0 || step + 1 == requests) {
            assert!(keys.saved() == model.saved(), "seed {seed}, step {step}");
            if below(4) == 0 {
                keys = keys.loaded(below(u64::MAX));
            }
        }
    }
}

fn compare_seeds(seeds: u64, requests: u32) {
    let mut counts = BTreeMap::new();
    for seed in 0..seeds {
        compare(seed, requests, &mut counts);
    }
    assert!(counts.keys().eq(OUTCOMES) && counts.values().all(|count| *count > 500), "{counts:?}");
}

#[test]
fn outcomes_and_saved_bytes_are_those_of_the_model() {
    compare_seeds(40, 3000);
}

#[test]
#[ignore = "long: nightly"]
fn four_million_requests_agree_with_the_model() {
    compare_seeds(200, 20_000);
}

/// Keys expire as fast as they come, in a table whose index must drop stale cells all the time. Half of the
/// requests repeat a key that expires within a few microseconds before or after.
#[test]
fn in_the_steady_state_each_key_expires_at_the_moment_of_the_model() {
    for seed in 0..6 {
        let mut random = Prng::new(seed);
        let mut keys = Keys::default();
        keys.build_index(seed);
        let mut model = Model::default();
        let retention = 50 << random.below(5);
        let mut time = 1 << 40;
        let mut repeats = [0; 2];
        for step in 0..60_000_u64 {
            time += u64::from(random.below(10) == 0);
            let about_now = time - 2 + random.below(5);
            let due = model.expiries.range((about_now, [0; 2])..).next().filter(|_| step % 2 == 1);
            let hash = due.map_or([checksum(&step.to_le_bytes()), step], |(_, hash)| *hash);
            let retention = retention + random.below(2) * random.below(retention);
            let key = Key { hash, retention, memory: 1 << 30, turned_back: 0, request: Some([1; 32]) };
            let found = keys.find((key, command(&[0])), Time(time), Time(time));
            assert_eq!(found, model.find(key, 0, time, time), "seed {seed}, step {step}");
            if due.is_some() {
                repeats[usize::from(found.is_some())] += 1;
            }
            if found.is_none() {
                let answer = step.to_le_bytes().repeat(4);
                let answer = Some(&answer[..random.below(32).try_into().unwrap()]);
                keys.apply((key, command(&[0])), Time(time), answer);
                model.remember(key, 0, time, answer);
            }
            if step % 5000 == 4999 {
                keys.check_invariants();
                let saved = keys.saved();
                assert!(saved == model.saved(), "seed {seed}, step {step}");
                let mut rest = &saved[..];
                assert_eq!((Keys::skip(&mut rest, true).unwrap(), rest), (Keys::default(), &[][..]));
            }
            if step == 30_000 {
                keys = keys.loaded(seed + 1);
            }
        }
        assert!(repeats.iter().all(|count| *count > 500), "seed {seed}: {repeats:?}");
    }
}
