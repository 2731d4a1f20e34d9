//! A set under load lives through faults in a seeded order, and is then lost with all its directories. The
//! variable `RSL_ARCHIVE_SEED` gives another seed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use libtest_mimic::Trial;
use migration::host::{Control, Member};
use migration::random_requests::Random;

use crate::scene::{Protection, Scene, Service};

const OPTIONS: [&str; 4] = ["--every", "3s", "--keep", "4s"];

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillPrimary,
    KillArchiver,
    Checkpoint,
    /// The spare host takes the place of the only member that the archiver is told.
    ReplaceFirstMember,
}

pub(crate) fn trials() -> Vec<Trial> {
    let first_seed = std::env::var("RSL_ARCHIVE_SEED").map_or(1, |seed| seed.parse().unwrap());
    let kinds = [Service::Ported, Service::InMemory, Service::OnDisk]
        .map(|service| [(service, false), (service, true)]);
    let trial = |(seed, (service, has_tls)): (u64, (Service, bool))| {
        let tls = if has_tls { "_with_tls" } else { "" };
        Trial::test(format!("story::a_lost_set_comes_back_{service:?}{tls}").to_lowercase(), move || {
            a_lost_set_comes_back(service, has_tls, seed);
            Ok(())
        })
    };
    (first_seed..).zip(kinds.concat()).map(trial).collect()
}

/// Sends requests to one host until `stop`, whether it leads or not.
fn load(port: u16, stop: &AtomicBool) {
    let mut number = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        let mut control = Control::connect("load", port, Duration::from_secs(1)).ok();
        while let Some(open) = &mut control
            && !stop.load(Ordering::Relaxed)
        {
            number += 1;
            let line = format!("replicate ee{port:04x}{number:010x} dd{port:04x}{number:010x}");
            if open.ask(&line, Duration::from_secs(10)).is_err() {
                control = None;
            }
            thread::sleep(Duration::from_millis(10));
        }
        thread::sleep(Duration::from_millis(50));
    }
}

/// Ends the load, also when the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn a_lost_set_comes_back(service: Service, has_tls: bool, seed: u64) {
    use Fault::{Checkpoint, KillArchiver, KillPrimary, ReplaceFirstMember};
    let mut random = Random::seeded(seed);
    let mut draw = || u64::from(random.request(32)[31]);
    let mut faults = [
        KillPrimary,
        KillPrimary,
        KillArchiver,
        KillArchiver,
        KillArchiver,
        Checkpoint,
        Checkpoint,
        ReplaceFirstMember,
    ];
    faults.sort_by_cached_key(|_| draw());
    eprintln!("{service:?}, seed {seed}: {faults:?}");

    let protection = if has_tls { Protection::Tls } else { Protection::Nothing };
    let mut scene = Scene::start_with(service, 3, 1, protection);
    scene.write(3);
    scene.checkpoint();
    scene.start_archiver(&OPTIONS);
    scene.catch_up();
    // The next archiver needs the members from the index, if the first member has left by then.
    test_support::until(|| {
        std::fs::read_to_string(scene.path("archive/index.json"))
            .is_ok_and(|index| index.contains(&scene.address(2)))
    });

    let stop = AtomicBool::new(false);
    let ports: Vec<u16> = scene.set.cluster.hosts().iter().map(|host| host.settings().control_port).collect();
    thread::scope(|scope| {
        let stop = &stop;
        let _stop = StopOnDrop(stop);
        for port in ports {
            scope.spawn(move || load(port, stop));
        }
        for fault in faults {
            thread::sleep(Duration::from_millis(2 * draw()));
            match fault {
                KillPrimary => {
                    let primary = scene.set.wait_for_primary();
                    scene.set.cluster.kill(primary);
                    scene.write(1);
                    scene.set.restart(primary);
                    wait_for_member(&mut scene, primary);
                }
                KillArchiver => scene.start_archiver(&OPTIONS),
                Checkpoint => scene.checkpoint(),
                ReplaceFirstMember => replace_first_member(&mut scene, service),
            }
            scene.write(2);
        }
    });

    let state = scene.last_state();
    scene.catch_up();
    scene.kill_archiver();
    scene.lose_all();
    eprintln!(
        "{service:?}, seed {seed}: {:?} requests\n{}",
        state.0,
        scene.rsl(&["inspect", "archive"]).unwrap()
    );
    scene.rsl(&["verify", "archive"]).unwrap();
    scene.assert_restores(3, &[], &state);
}

/// Waits until a host has applied a new write, so that the set can lose another member.
fn wait_for_member(scene: &mut Scene, place: usize) {
    scene.write(1);
    let primary = scene.set.wait_for_primary();
    let count = scene.set.cluster.status(primary).unwrap()["count"].as_u64();
    scene.set.until("it has caught up", |set| {
        set.cluster.status(place).is_ok_and(|status| status["count"].as_u64() >= count)
    });
}

fn replace_first_member(scene: &mut Scene, service: Service) {
    let members = scene.set.members[1..].to_vec();
    let spare = scene.set.cluster.settings_mut(3);
    spare.members.clone_from(&members);
    if service != Service::Ported {
        spare.extra.push("--joining".to_owned());
    }
    scene.set.restart(3);
    scene.insist(|_| format!("changeconfig {}", Member::list(&members)), "rc", "RSLSuccess".into());
    wait_for_member(scene, 3);
    scene.set.cluster.kill(0);
    for place in 1..3 {
        scene.set.cluster.settings_mut(place).members.clone_from(&members);
    }
}
