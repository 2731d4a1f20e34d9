//! Moves that the operator orders on the new machine, and moves to another address family.

use super::*;

/// Restarts member 103 on another port. The tool then reaches no local socket but that member's.
fn restart_elsewhere(set: &mut Set, port: u16) -> Member {
    set.agreed(1);
    set.cluster.kill(2);
    set.write();
    let moved = Member::on_loopback("103", port);
    let settings = set.cluster.settings_mut(2);
    settings.member = moved.clone();
    settings.members[2] = moved.clone();
    set.restart(2);
    for socket in [0, 1].map(|place| set.dir(place).join("admin.sock")) {
        if socket.exists() {
            fs::remove_file(socket).unwrap();
        }
    }
    moved
}

/// [V7-66]
#[test]
fn a_member_is_moved_from_its_new_machine() {
    for (command, others) in [("move", ""), ("set", "101,102,")] {
        let mut set = Set::with(3, &["--admin=socket"]);
        let lease = ports::lease(1).unwrap();
        let moved = restart_elsewhere(&mut set, lease[0].first());

        let node = moved.node().unwrap();
        let unordered = Request::OwnMove { sender: node.id, moved: node };
        let plain = rsl_core::replica::Tls::plain();
        admin::ask(Way::Port(set.members[0].learn_address().into(), &plain), &unordered, ANSWER_TIMEOUT)
            .unwrap();
        set.logs(&["administration refused", "confirms that an operator has ordered the move"]);

        rsl(&["member", command, text(&set.dir(2)), &format!("{others}{moved}"), "--timeout=1m"]).unwrap();
        set.logs(&["administration accepted", "for the operator there"]);
        // From here on there is a majority only if the moved member counts.
        set.cluster.kill(0);
        set.write();
    }
}

/// [DEC-32]
#[test]
fn members_without_tls_take_no_move_from_another_address_by_default() {
    let mut set = Set::with(3, &[]);
    let lease = ports::lease(1).unwrap();
    let moved = restart_elsewhere(&mut set, lease[0].first());
    let why = rsl(&["member", "move", text(&set.dir(2)), &moved.to_string(), "--timeout=1m"]).unwrap_err();
    assert_has(&why, "run the command on the machine of another member");
    set.logs(&["administration refused", "needs the setting admin = socket"]);
}

/// [V7-66]
#[test]
fn members_that_listen_in_both_address_families_are_listed_in_one() {
    let set =
        Set::start(2, |_, _| ["--admin=socket", "--listen=::", "--trust-network"].map(str::to_owned).into());
    let moved = format!("102@[::1]:{}", set.members[1].address.port());
    let lease = ports::lease(1).unwrap();
    let new = format!("104@[::1]:{}", lease[0].first());
    for words in [&["move", &moved][..], &["add", &new], &["add", &new, "--voting"], &["set", &new]] {
        let why = rsl(&[&["member", words[0], text(&set.dir(0))], &words[1..]].concat()).unwrap_err();
        assert_has(&why, "list all members in one address family");
    }
}
