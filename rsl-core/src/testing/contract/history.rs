//! A file of recorded batches and their results, which another process or a later build has to reproduce.
//!
//! After `RSLHIST1`, each step has five fields: a log entry, a checkpoint of the state after it, the decree,
//! the digest and the answers. A field is its length (8 bytes) and its content, and is empty if the step
//! lacks it. The file ends with a checksum of all earlier bytes. The digest of a state helper such as
//! `serde_state!` is followed by the version of the digest algorithm (4 bytes), unless that version is 0.
//! After `RSLHIST2`, a step has a sixth field: the byte 1 and the text of the view, or nothing.

use std::io;

use bytes::Bytes;

use super::encoded;
use super::recording::{BATCHES_PER_ROUND, Recording, first_answer_difference, vote_of};
use super::subject::{Origin, Subject, call_on_thread, catching_panic};
use crate::node::replicated::{Kind, Time};
use crate::replicated::Replicable;
use crate::replicated::probe::{Answers, Saved};
use crate::testing::Flaw;
use crate::types::Decree;
use crate::wire::{Message, Vote, checksum};

const MAGIC: &[u8; 8] = b"RSLHIST1";
const MAGIC_WITH_VIEWS: &[u8; 8] = b"RSLHIST2";

/// Shows the meaning of a state as a text that all builds agree on.
pub(in crate::testing) type View<'a, A> = &'a dyn Fn(&A) -> String;

struct Step<'a> {
    vote: Option<Vote>,
    checkpoint: &'a [u8],
    decree: Decree,
    digest: Option<u64>,
    /// The version of the digest algorithm.
    scheme: u32,
    answers: Answers,
    view: Option<&'a str>,
}

fn write_field(field: &[u8], into: &mut Vec<u8>) {
    into.extend((field.len() as u64).to_le_bytes());
    into.extend(field);
}

fn read_field<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u64::from_le_bytes(from.split_off(..8)?.try_into().ok()?);
    from.split_off(..usize::try_from(length).ok()?)
}

fn number(field: &[u8]) -> Option<u64> {
    field.try_into().ok().map(u64::from_le_bytes)
}

impl<'a> Step<'a> {
    fn write(&self, has_views: bool, into: &mut Vec<u8>) {
        let mut answers = Vec::new();
        for answer in &self.answers {
            write_field(answer.as_deref().unwrap_or_default(), &mut answers);
        }
        let vote = self.vote.as_ref().map_or(&[][..], |vote| vote.encoded());
        let mut digest = Vec::from_iter(self.digest.into_iter().flat_map(u64::to_le_bytes));
        if self.digest.is_some() && self.scheme != 0 {
            digest.extend(self.scheme.to_le_bytes());
        }
        for field in [vote, self.checkpoint, &self.decree.0.to_le_bytes(), &digest, &answers] {
            write_field(field, into);
        }
        if has_views {
            write_field(self.view.map(|view| format!("\x01{view}")).unwrap_or_default().as_bytes(), into);
        }
    }

    fn read(from: &mut &'a [u8], has_views: bool) -> Option<Step<'a>> {
        let vote = match read_field(from)? {
            [] => None,
            bytes => match Message::decode(&Bytes::copy_from_slice(bytes)).ok()? {
                Message::Vote(vote) => Some(vote),
                _ => return None,
            },
        };

        let checkpoint = read_field(from)?;
        let decree = Decree(number(read_field(from)?)?);
        let (digest, scheme) = read_field(from)?.split_at_checked(8).unwrap_or_default();
        let digest = number(digest);
        let scheme = scheme.try_into().map_or(0, u32::from_le_bytes);
        let mut encoded_answers = read_field(from)?;
        let mut answers = Vec::new();
        while let Some(answer) = read_field(&mut encoded_answers) {
            answers.push(if answer.is_empty() { None } else { Some(answer.to_vec()) });
        }
        let view =
            if has_views { str::from_utf8(read_field(from)?).ok()?.strip_prefix('\x01') } else { None };
        Some(Step { vote, checkpoint, decree, digest, scheme, answers, view })
    }

    /// Returns the recorded digest, unless `subject` uses a different version of the digest algorithm.
    fn digest_for<A: Replicable>(&self, subject: &Subject<A>) -> Option<u64> {
        let digest = self.digest?;
        let has_same_scheme = subject.core.digest_scheme().is_none_or(|scheme| scheme == self.scheme);
        if has_same_scheme { Some(digest) } else { None }
    }

    /// Checks that `subject` has the recorded digest. A later build may add a digest, but must not remove it.
    /// It may also encode its answers in another way, so they count only if there is no digest to compare.
    fn compare_digest<A: Replicable>(&self, subject: &Subject<A>, answers: &Answers) -> Result<(), String> {
        match self.digest_for(subject) {
            Some(digest) if subject.digest() == Some(digest) => Ok(()),
            Some(_) => Err(format!("the state after decree {} has another digest", self.decree)),
            None => first_answer_difference::<A::Answer>(&self.answers, answers)
                .map_or(Ok(()), |other| Err(format!("in decree {} {other}", self.decree))),
        }
    }

    fn compare_view<A: Replicable>(&self, subject: &Subject<A>, view: View<'_, A>) -> Result<(), String> {
        let Some(recorded) = self.view else { return Ok(()) };
        let found = catching_panic(|| subject.core.read(view))?;
        if found == recorded {
            return Ok(());
        }
        Err(format!("the view after decree {} shows `{found}` instead of `{recorded}`", self.decree))
    }

    /// Describes the state before the first command. The caller adds the log entry or the checkpoint that
    /// produces this state.
    fn first<A: Replicable>(subject: &Subject<A>) -> Step<'a> {
        Step {
            vote: None,
            checkpoint: &[],
            decree: subject.core.decree(),
            digest: subject.digest(),
            scheme: subject.core.digest_scheme().unwrap_or_default(),
            answers: Vec::new(),
            view: None,
        }
    }
}

/// Records commands that follow the state of `origin`.
pub(in crate::testing) fn record_history<A: Replicable>(
    origin: &Origin<A>,
    commands: &[A::Command],
) -> Result<Vec<u8>, Flaw> {
    let mut bytes = MAGIC.to_vec();
    if let Some(saved) = &origin.saved {
        let has_views = false;
        Step { checkpoint: &saved.bytes, ..Step::first(&origin.start()?) }.write(has_views, &mut bytes);
    }
    let view = None;
    let has_checkpoints = true;
    append_steps(bytes, origin, commands, view, has_checkpoints)
}

/// Records commands and views in a new set that has this version.
pub(in crate::testing) fn record_views<A: Replicable>(
    mut origin: Origin<A>,
    version: u32,
    commands: &[A::Command],
    view: View<'_, A>,
) -> Result<Vec<u8>, Flaw> {
    let subject = origin.empty()?;
    let vote = vote_of(Decree(1), vec![Kind::Version(version).bare(None)]);
    call_on_thread(|| subject.core.execute(&vote, || ())).map_err(Flaw::ApplyFails)?;
    origin.saved = Some(Saved { bytes: subject.save()?, decree: vote.decree(), time: Time::default() });
    let mut bytes = MAGIC_WITH_VIEWS.to_vec();
    let has_views = true;
    Step { vote: Some(vote), ..Step::first(&subject) }.write(has_views, &mut bytes);
    // Record no checkpoints if this build is newer than the set's version. During an upgrade, the earlier
    // build never loads what the new one has saved.
    let has_checkpoints = subject.core.read(A::own_version) == version;
    append_steps(bytes, &origin, commands, Some(view), has_checkpoints)
}

/// Appends the steps of the commands, and the checksum.
fn append_steps<A: Replicable>(
    mut bytes: Vec<u8>,
    origin: &Origin<A>,
    commands: &[A::Command],
    view: Option<View<'_, A>>,
    has_checkpoints: bool,
) -> Result<Vec<u8>, Flaw> {
    let commands = encoded(commands);
    let show = |state: &A| view.map(|view| view(state));
    let recording = Recording::new(origin, &commands, &show)?;
    let subject = origin.start()?;
    for (position, step) in recording.steps.iter().enumerate() {
        recording.replay(&subject, position, position + 1).map_err(Flaw::NotDeterministic)?;
        let checkpoint =
            if has_checkpoints && position % BATCHES_PER_ROUND == 0 { subject.save()? } else { Vec::new() };
        let step = Step {
            vote: Some(step.vote.clone()),
            checkpoint: &checkpoint,
            decree: step.vote.decree(),
            digest: step.digest,
            scheme: subject.core.digest_scheme().unwrap_or_default(),
            answers: step.answers.clone(),
            view: step.view.as_deref(),
        };
        step.write(view.is_some(), &mut bytes);
    }
    bytes.extend(checksum(&bytes).to_le_bytes());
    Ok(bytes)
}

/// Replays a history file, which holds recorded batches and their results. The outer error means that `bytes`
/// is not a valid history file.
pub(in crate::testing) fn check_history<A: Replicable>(
    origin: &Origin<A>,
    bytes: &[u8],
    view: Option<View<'_, A>>,
) -> io::Result<Result<(), Flaw>> {
    let damaged = || {
        io::Error::other(
            "it is damaged, or is no file of `record_history`. It is binary: keep its line ends as they are",
        )
    };
    let (fields, sum) = bytes.split_last_chunk().ok_or_else(damaged)?;
    let (magic, mut unread) = fields.split_first_chunk().ok_or_else(damaged)?;
    let has_views = magic == MAGIC_WITH_VIEWS;
    let has_known_magic = has_views || magic == MAGIC;
    if checksum(fields).to_le_bytes() != *sum || !has_known_magic {
        return Err(damaged());
    }
    if view.is_some() && !has_views {
        return Err(io::Error::other("it was recorded without a view"));
    }

    let mut steps = Vec::new();
    while !unread.is_empty() {
        steps.push(Step::read(&mut unread, has_views).ok_or_else(damaged)?);
    }

    let digests =
        || replay_steps(origin, &steps, &|step, subject, answers| step.compare_digest(subject, answers));
    let Some(view) = view else { return Ok(digests()) };
    // All views come first, so that a build that changes its digest on purpose still has them checked.
    let views = replay_steps(origin, &steps, &|step, subject, _| step.compare_view(subject, view));
    Ok(views.and_then(|()| digests().map_err(|flaw| flaw.in_context("although all views are the same"))))
}

/// Compares a step with a state, and with the answers that have led to that state.
type Compare<'a, A> = &'a dyn Fn(&Step<'_>, &Subject<A>, &Answers) -> Result<(), String>;

/// Replays the log from its beginning, and from each checkpoint.
fn replay_steps<A: Replicable>(
    origin: &Origin<A>,
    steps: &[Step<'_>],
    compare: Compare<'_, A>,
) -> Result<(), Flaw> {
    let replay = |subject: &Subject<A>, steps: &[Step<'_>]| -> Result<(), String> {
        for step in steps {
            if let Some(vote) = &step.vote {
                compare(step, subject, &call_on_thread(|| subject.core.execute(vote, || ()))?)?;
            }
        }
        Ok(())
    };
    // A history that begins with a checkpoint cannot be replayed from an empty state.
    if steps.first().is_some_and(|first| first.vote.is_some()) {
        replay(&origin.empty()?, steps)
            .map_err(|why| Flaw::HistoryDiffers(format!("in a replay of the log, {why}")))?;
    }
    for (position, step) in steps.iter().enumerate().filter(|(_, step)| !step.checkpoint.is_empty()) {
        let subject = origin.empty()?;
        let mut saved = step.checkpoint;
        call_on_thread(|| subject.core.load(Some((&mut saved, step.decree))))
            .and_then(|()| compare(step, &subject, &Vec::new()))
            .and_then(|()| replay(&subject, &steps[position + 1..]))
            .map_err(|why| {
                Flaw::HistoryDiffers(format!("from the checkpoint of decree {} on, {why}", step.decree))
            })?;
    }
    Ok(())
}
