//! The logs before those of a restart, as learners get them [XFER-54].

use super::*;

/// Four logs of ten votes, and a checkpoint that covers three of them.
fn four_logs() -> MemDisk {
    let disk = disk();
    [0, 10, 20, 30].into_iter().for_each(|name| put_log(&disk, name, &votes(name..=name + 9)));
    put_checkpoint(&disk, 29);
    disk
}

fn served(disk: &MemDisk) -> Arc<crate::LogIndex> {
    let index = Arc::clone(start(disk).0.unwrap().log.index());
    assert_eq!(index.first_served(), None);
    open(disk).serve_older_logs(&index);
    index
}

#[test]
fn older_logs_are_served_until_they_are_dropped_and_nothing_needs_them() {
    let index = served(&four_logs());
    let lengths =
        |decree| Vec::from_iter(index.segments(Decree(decree)).iter().map(|part| part.length / 512));
    assert_eq!(
        (index.first_served(), index.oldest(), lengths(7)),
        (Some(Decree(0)), Decree(30), vec![3, 10, 10, 10])
    );
    index.drop_older(Decree(10));
    assert_eq!((index.first_served(), lengths(19), lengths(20)), (Some(Decree(20)), vec![], vec![10, 10]));
}

#[test]
fn a_trimmed_log_is_served_until_it_is_dropped() {
    let disk = disk();
    [0, 10, 20].into_iter().for_each(|name| put_log(&disk, name, &votes(name..=name + 9)));
    let index = Arc::clone(start(&disk).0.unwrap().log.index());
    index.serve_trimmed();
    index.trim(Decree(20));
    assert_eq!((index.oldest(), index.segments(Decree(7)).len()), (Decree(20), 3));
    index.drop_older(Decree(0));
    assert_eq!([7, 10].map(|decree| index.segments(Decree(decree)).len()), [0, 2]);
}

#[test]
fn whatever_is_in_doubt_ends_the_older_logs() {
    let mut damaged = log(&votes(10..=19));
    damaged[5 * 512 + 60] ^= 1;
    for (name, bytes) in [
        ("damage", damaged),
        ("a gap at its end", log(&votes(10..=18))),
        ("a gap inside", log(&[votes(10..=12), votes(14..=19)].concat())),
        ("an overlap", log(&votes(10..=21))),
        ("another ballot", log(&[votes(10..=19), vec![vote(19, 2)]].concat())),
        (
            "another configuration",
            log(&[votes(10..=18), vec![reconfiguration(19, 1, members(1)), decision(19, 1)]].concat()),
        ),
        ("no vote", Vec::new()),
    ] {
        let disk = four_logs();
        disk.put(&log_name(10), &bytes);
        assert_eq!(served(&disk).first_served(), Some(Decree(20)), "{name}");
    }
    let disk = four_logs();
    disk.put(&path("19.copied"), &[]);
    assert_eq!(served(&disk).first_served(), Some(Decree(20)), "a copied checkpoint");
}

/// An earlier build of a service can only catch up from that checkpoint [V7-63].
#[test]
fn a_log_is_served_from_a_copied_checkpoint_in_its_middle() {
    let disk = four_logs();
    disk.put(&path("14.copied"), &[]);
    let index = served(&disk);
    assert_eq!(index.first_served(), Some(Decree(15)));
    assert_eq!([9, 14, 15].map(|decree| index.segments(Decree(decree)).len()), [0, 0, 3]);
}
