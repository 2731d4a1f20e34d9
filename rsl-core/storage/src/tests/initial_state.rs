//! Starts of applications that return false when there is no state to load.

use super::*;

/// An application that returns false when there is nothing to load has its initial state nevertheless, at the
/// first start and at every later one [DEC-5] [HARD-573].
#[test]
fn refusing_the_initial_state() {
    let start_refusing = |disk: &MemDisk, refuse_loads| {
        let app = App { refuse_nothing: true, refuse_loads, ..App::default() };
        start_with(disk, &settings(), app)
    };
    let (restored, _) = start_refusing(&disk(), 0);
    assert_eq!(restored.unwrap().notes, [Note::FirstLoadRefused]);

    let logged = disk();
    put_log(&logged, 0, &votes(0..=4));
    let (restored, app) = start_refusing(&logged, 0);
    assert_eq!(restored.unwrap().notes, [Note::FirstLoadRefused]);
    assert_eq!((app.loads, app.executed), (vec![None], vec![1, 2, 3]), "all of the log");

    // The checkpoint of a bootstrap holds the members and no state.
    let bootstrapped = disk();
    let next = empty_vote(ProtocolVersion::V4, 1, Ballot::EMPTY);
    let new = NewCheckpoint { state_saved: false, ..new_checkpoint(0, next, Ballot::EMPTY) };
    save(&open(&bootstrapped), new, &[]).unwrap();
    put_log(&bootstrapped, 1, &votes(1..=4));
    let unknown = RestoreSettings { initial_members: None, ..settings() };
    let app = App { refuse_nothing: true, ..App::default() };
    let (restored, app) = start_with(&bootstrapped, &unknown, app);
    let restored = restored.unwrap();
    assert_eq!(restored.notes, [Note::FirstLoadRefused]);
    assert_eq!(restored.recovered.state_configuration.members, members(3));
    assert_eq!((app.loads, app.executed), (vec![None], vec![1, 2, 3]));

    // The application never sees a checkpoint whose header is damaged. One that it rejects is skipped as
    // well.
    put_checkpoint(&logged, 3);
    let state = logged.get(&path("3.codex")).unwrap();
    logged.put(&path("3.codex"), b"damaged");
    let (restored, app) = start_refusing(&logged, 0);
    assert_eq!((restored.is_ok(), app.executed), (true, vec![1, 2, 3]));
    logged.put(&path("3.codex"), &state);
    let (restored, app) = start_refusing(&logged, 1);
    assert_eq!((restored.is_ok(), app.executed), (true, vec![1, 2, 3]));

    // The log is not executed on top of what the application has read of a damaged state, whatever it says to
    // that.
    let mut damaged = state.clone();
    *damaged.last_mut().unwrap() ^= 1;
    logged.put(&path("3.codex"), &damaged);
    for ignore_errors in [true, false] {
        let app = App { refuse_nothing: true, ignore_errors, ..App::default() };
        let error = start_with(&logged, &settings(), app).0.unwrap_err();
        assert!(matches!(*error.reason, RestoreReason::LoadRefused), "{error}");
    }
}

/// A bootstrapped replica whose application rejects the only checkpoint executes its log from the first
/// decree on. The number of the configuration then comes from the votes, because the checkpoint of the
/// bootstrap is gone [PROTO-141].
#[test]
fn a_replay_from_the_start_finds_the_number_of_the_configuration() {
    let original = disk();
    let changed = [vote(1, 1), vote(2, 1), reconfiguration(3, 1, members(5)), decision(3, 1), vote(4, 2)];
    put_log(&original, 0, &changed);
    put_checkpoint(&original, 1);
    let unknown = RestoreSettings { initial_members: None, ..settings() };
    for refuse_loads in [0, 1] {
        let disk = original.fork();
        // A request asks for a checkpoint while the members are unknown: none is saved.
        let app = App { refuse_loads, save_at: Some(2), ..App::default() };
        let (restored, app) = start_with(&disk, &unknown, app);
        let recovered = restored.unwrap().recovered;
        assert_eq!((recovered.voting_configuration.number, app.configurations), (2, vec![2]));
        assert_eq!(recovered.voting_configuration.members, members(5));
        let saved = disk.get(&path("2.codex")).is_some();
        assert_eq!(saved, refuse_loads == 0, "the members are known from the other checkpoint");
    }
}
