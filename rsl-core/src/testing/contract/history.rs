//! A file of recorded batches and their results, which another process or a later build has to reproduce.
//!
//! After `RSLHIST1`, each step has five fields: a log entry, a checkpoint of the state after it, the decree, the digest and the answers. A
//! field is its length (8 bytes) and its content, and is empty if the step lacks it. The file ends with a checksum of all earlier bytes.
//! The digest of a state helper such as `json_state!` is followed by the version of the digest algorithm (4 bytes), unless that version
//! is 0.

use std::io;

use bytes::Bytes;

use super::encoded;
use super::recording::{Recording, STRIDE, other_answer};
use super::subject::{Origin, Subject, call};
use crate::replicated::Replicable;
use crate::replicated::probe::Answers;
use crate::testing::Flaw;
use crate::types::Decree;
use crate::wire::{Message, Vote, checksum};

const MAGIC: &[u8; 8] = b"RSLHIST1";

struct Step<'a> {
    vote: Option<Vote>,
    checkpoint: &'a [u8],
    decree: Decree,
    digest: Option<u64>,
    scheme: u32,
    answers: Answers,
}

fn put(field: &[u8], into: &mut Vec<u8>) {
    into.extend((field.len() as u64).to_le_bytes());
    into.extend(field);
}

fn take<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u64::from_le_bytes(from.split_off(..8)?.try_into().ok()?);
    from.split_off(..usize::try_from(length).ok()?)
}

fn number(field: &[u8]) -> Option<u64> {
    field.try_into().ok().map(u64::from_le_bytes)
}

impl<'a> Step<'a> {
    fn write(&self, into: &mut Vec<u8>) {
        let mut answers = Vec::new();
        self.answers.iter().for_each(|answer| put(answer.as_deref().unwrap_or_default(), &mut answers));
        let vote = self.vote.as_ref().map_or(&[][..], |vote| vote.encoded());
        let mut digest = Vec::from_iter(self.digest.into_iter().flat_map(u64::to_le_bytes));
        if self.digest.is_some() && self.scheme != 0 {
            digest.extend(self.scheme.to_le_bytes());
        }
        [vote, self.checkpoint, &self.decree.0.to_le_bytes(), &digest, &answers]
            .into_iter()
            .for_each(|field| put(field, into));
    }

    fn read(from: &mut &'a [u8]) -> Option<Step<'a>> {
        let vote = match take(from)? {
            [] => None,
            bytes => match Message::decode(&Bytes::copy_from_slice(bytes)).ok()? {
                Message::Vote(vote) => Some(vote),
                _ => return None,
            },
        };
        let (checkpoint, decree) = (take(from)?, Decree(number(take(from)?)?));
        let (digest, scheme) = take(from)?.split_at_checked(8).unwrap_or_default();
        let (digest, scheme) = (number(digest), scheme.try_into().map_or(0, u32::from_le_bytes));
        let mut answers = take(from)?;
        let answers = std::iter::from_fn(|| {
            take(&mut answers).map(|answer| Some(answer.to_vec()).filter(|_| !answer.is_empty()))
        });
        Some(Step { vote, checkpoint, decree, digest, scheme, answers: answers.collect() })
    }

    /// Returns the recorded digest, unless `subject` uses a different version of the digest algorithm.
    fn digest_for<A: Replicable>(&self, subject: &Subject<A>) -> Option<u64> {
        self.digest.filter(|_| subject.core.digest_scheme().is_none_or(|scheme| scheme == self.scheme))
    }

    /// Checks that `subject` has the recorded digest. A later build of the application may add a digest, but must not remove it.
    fn compare<A: Replicable>(&self, subject: &Subject<A>) -> Result<(), String> {
        let is_same = self.digest_for(subject).is_none_or(|digest| subject.digest() == Some(digest));
        if is_same {
            Ok(())
        } else {
            Err(format!("the state after decree {} has another digest", self.decree))
        }
    }

    fn replay<A: Replicable>(&self, subject: &Subject<A>) -> Result<(), String> {
        let Some(vote) = &self.vote else { return Ok(()) };
        let answers = call(|| subject.core.execute(vote, || ()))?;
        // A later build may encode its answers in another way, so answers are compared only if there is no digest to compare.
        let other =
            other_answer::<A::Answer>(&self.answers, &answers).filter(|_| self.digest_for(subject).is_none());
        other.map_or_else(|| self.compare(subject), |other| Err(format!("in decree {} {other}", self.decree)))
    }
}

pub(in crate::testing) fn record_history<A: Replicable>(
    origin: &Origin<A>,
    commands: &[A::Command],
) -> Result<Vec<u8>, Flaw> {
    let commands = encoded(commands);
    let (recording, subject) = (Recording::first(origin, &commands, &|_| ())?, origin.start()?);
    let (mut bytes, scheme) = (MAGIC.to_vec(), subject.core.digest_scheme().unwrap_or_default());
    if let Some(saved) = &origin.saved {
        let (checkpoint, decree) = (&saved.bytes[..], saved.decree);
        Step { vote: None, checkpoint, decree, digest: subject.digest(), scheme, answers: Vec::new() }
            .write(&mut bytes);
    }
    for (at, step) in recording.steps.iter().enumerate() {
        recording.follow(&subject, at, at + 1).map_err(Flaw::NotDeterministic)?;
        let checkpoint = &if at % STRIDE == 0 { subject.save()? } else { Vec::new() };
        let (vote, decree, answers) = (Some(step.vote.clone()), step.vote.decree(), step.answers.clone());
        Step { vote, checkpoint, decree, digest: step.digest, scheme, answers }.write(&mut bytes);
    }
    bytes.extend(checksum(&bytes).to_le_bytes());
    Ok(bytes)
}

/// Replays a history file, which holds recorded batches and their results. The outer error means that `bytes` is not a valid history file.
pub(in crate::testing) fn check_history<A: Replicable>(
    origin: &Origin<A>,
    bytes: &[u8],
) -> io::Result<Result<(), Flaw>> {
    let damaged = || {
        io::Error::other(
            "it is damaged, or is no file of `record_history`. It is binary: keep its line ends as they are",
        )
    };
    let (fields, sum) = bytes.split_last_chunk().ok_or_else(damaged)?;
    let mut rest =
        fields.strip_prefix(MAGIC).filter(|_| checksum(fields).to_le_bytes() == *sum).ok_or_else(damaged)?;
    let mut steps = Vec::new();
    while !rest.is_empty() {
        steps.push(Step::read(&mut rest).ok_or_else(damaged)?);
    }
    Ok(repeat(origin, &steps))
}

/// Replays the log from its beginning, and from each checkpoint.
fn repeat<A: Replicable>(origin: &Origin<A>, steps: &[Step<'_>]) -> Result<(), Flaw> {
    let replay =
        |subject: &Subject<A>, steps: &[Step<'_>]| steps.iter().try_for_each(|step| step.replay(subject));
    if steps.first().is_some_and(|first| first.vote.is_some()) {
        replay(&origin.empty()?, steps)
            .map_err(|why| Flaw::HistoryDiffers(format!("in a replay of the log, {why}")))?;
    }
    for (at, step) in steps.iter().enumerate().filter(|(_, step)| !step.checkpoint.is_empty()) {
        let (subject, mut saved) = (origin.empty()?, step.checkpoint);
        call(|| subject.core.load(Some((&mut saved, step.decree))))
            .and_then(|()| step.compare(&subject))
            .and_then(|()| replay(&subject, &steps[at + 1..]))
            .map_err(|why| {
                Flaw::HistoryDiffers(format!("from the checkpoint of decree {} on, {why}", step.decree))
            })?;
    }
    Ok(())
}
