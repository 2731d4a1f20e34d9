//! The requests of tools and their answers keep their bytes.

use super::*;
use crate::types::Ballot;
use crate::wire::ServiceReport;

/// Checks that the bytes give the value back, and that each shorter part is an error.
fn round_trip<T: PartialEq + std::fmt::Debug>(
    value: &T,
    bytes: &Bytes,
    decode: fn(&Bytes) -> Result<T, DecodeError>,
) {
    assert_eq!(size(bytes.first_chunk().unwrap(), MAX_ANSWER), Ok(bytes.len()));
    assert_eq!(&decode(bytes).unwrap(), value);
    assert!((0..bytes.len()).all(|end| decode(&bytes.slice(..end)).is_err()), "{value:?}");
}

/// [XFER-52]
#[test]
fn a_copy_is_refused_without_its_pause() {
    for at_least in [Some(Decree(9)), None] {
        let copy = Request::copy(at_least, Duration::from_secs(5), true);
        assert_eq!(copy, Request::Copy { at_least, pause_ms: 1250, is_spare: true });
        round_trip(&copy, &copy.encode().unwrap(), Request::decode);
    }
    assert!(Request::decode(&empty_frame(request::BACKUP).unwrap()).is_err());
    assert!(Request::decode(&field_frame(request::STATE, &Decree(9)).unwrap()).is_err());
}

/// [V7-63]
#[test]
fn the_build_of_a_rolled_back_store_follows_the_fields_of_a_state() {
    let plain = Answer::State(Decree(9), 3, MemberSet::default());
    let marked = Answer::RolledBackState(Decree(9), 3, MemberSet::default(), 2);
    let bytes = [&plain, &marked].map(|answer| answer.encode().unwrap());
    assert_eq!(bytes[1][HEAD..], [&bytes[0][HEAD..], &[2, 0, 0, 0]].concat());
    assert_eq!(bytes.each_ref().map(Answer::decode), [Ok(plain), Ok(marked)]);
}

/// [V7-45]
#[test]
fn the_identity_of_the_set_follows_the_fields_of_a_copy() {
    let copy = Request::copy(Some(Decree(9)), Duration::from_secs(5), true);
    let within = copy.clone().within(SetId::from_bytes([7; 16]));
    let bytes = within.encode().unwrap();
    assert_eq!(bytes[HEAD..], [&copy.encode().unwrap()[HEAD..], &[7; 16]].concat());
    assert_eq!(Request::decode(&bytes), Ok(within));
}

#[test]
fn requests_and_answers_come_back_whole_or_not_at_all() {
    let id: MemberId = "a b".parse().unwrap();
    let node =
        Node { id, ip: [10, 0, 0, 1].into(), rsl_port: 1, learn_port: 7, app_port: 0, host_name: "h".into() };
    let edits = [
        Edit::Add(node.voting(false)),
        Edit::Promote(id),
        Edit::Remove(id),
        Edit::Demote(id),
        Edit::Move(node.clone()),
    ];
    let changes = edits
        .into_iter()
        .zip([true, false, true, true, true])
        .map(|(edit, force)| Request::Change { edit, force });
    for request in changes.chain([
        Request::Describe,
        Request::Transfer(id),
        Request::Checkpoint(Decree(9)),
        Request::CopyCheckpoint(Decree(9)),
        Request::Findings,
        Request::Check,
        Request::TakeState(id),
        Request::ResetTime,
        Request::FinishUpgrade,
        Request::ChooseState,
        Request::Wanted,
        Request::Resume(9),
        Request::UncheckedBackup(7),
        Request::WrittenBytes,
        Request::OwnMove { sender: id, moved: node.clone() },
        Request::Wish { edit: Edit::Set(vec![node.clone()]), is_repeated: true },
        Request::Wish { edit: Edit::Cancel, is_repeated: false },
    ]) {
        round_trip(&request, &request.encode().unwrap(), Request::decode);
    }
    let description = Description {
        member: id,
        configuration: 2,
        members: MemberSet { nodes: vec![node], cookie: "c".into() },
        accepted: Decree(5),
        passed: Decree(4),
        unready: "why".into(),
        admin: "tls".into(),
        followers: vec![(id, Decree(3))],
        ..Description::default()
    };
    assert_eq!(Request::decode(&Request::Leadership(2000).encode().unwrap()), Ok(Request::Leadership(2000)));
    let for_restart = Request::TransferForRestart(id);
    assert_eq!(Request::decode(&for_restart.encode().unwrap()), Ok(for_restart));
    let leadership = |ballot| {
        Answer::Leadership(Box::new(Leadership {
            description: description.clone(),
            applied: Decree(3),
            ballot,
        }))
    };
    for answer in [
        leadership(None),
        leadership(Some(Ballot::new(3, id))),
        Answer::Description(Box::new(description)),
        Answer::Findings(Box::default()),
        Answer::Done,
        Answer::NotPrimary,
        Answer::Failed("é".into()),
        Answer::File(8),
        Answer::Waits(Obstacle::CatchUp(vec![id])),
        Answer::Refused(Obstacle::LegacyPrimary(id)),
    ] {
        round_trip(&answer, &answer.encode().unwrap(), Answer::decode);
    }
    let findings = Answer::Findings(Box::new(Findings {
        requests: vec![(Decree(2), 3)],
        service: Some(ServiceReport {
            digests: vec![(Decree(4), 5)],
            state: Some(crate::wire::StateReport { set_version: 6, ..Default::default() }),
            checked: Some(crate::wire::Checked::Unchecked),
            failed_digest: Some("why".into()),
            max_set_version: Some(0),
            ..ServiceReport::default()
        }),
        differences: "which".into(),
        has_stopped: true,
        ..Findings::default()
    }));
    assert_eq!(Answer::decode(&findings.encode().unwrap()), Ok(findings));
    assert!(size(b"RSLADMIN\x01\x10\0\0", 4096).is_err());
    assert!(size(b"RSLADMIX\x01\0\0\0", 4096).is_err());
}

/// [V7-71]
#[test]
fn findings_have_a_priority_with_or_without_what_precedes_it() {
    for service in [None, Some(ServiceReport::default())] {
        for secrets in [vec![], vec![7]] {
            let service = service.clone();
            let findings = Findings { service, secrets, lead_priority: Some(0), ..Findings::default() };
            let answer = Answer::Findings(Box::new(findings));
            assert_eq!(Answer::decode(&answer.encode().unwrap()), Ok(answer));
        }
    }
}

#[test]
fn findings_end_at_a_report_without_a_state() {
    let findings = Findings { service: Some(ServiceReport::default()), ..Findings::default() };
    let answer = Answer::Findings(Box::new(findings));
    let mut frame = answer.encode().unwrap().to_vec();
    // No state, no result of a check, no failed digest, and then a maximum version.
    frame.extend([0, 0, 0, 1, 7, 0, 0, 0]);
    let length = u32::try_from(frame.len() - HEAD).unwrap();
    frame[MAGIC.len()..HEAD].copy_from_slice(&length.to_le_bytes());
    assert_eq!(Answer::decode(&frame.into()), Ok(answer));
}

#[test]
fn a_legacy_primary_without_an_id_is_an_error() {
    let frame = field_frame(answer::REFUSED, &(6_u64, Vec::<MemberId>::new())).unwrap();
    assert_eq!(Answer::decode(&frame), Err(DecodeError::BadLength(0)));
}
