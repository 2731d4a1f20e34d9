//! The async API under load and faults, with all that no simulator runs: threads, sockets, trunks, journal
//! and TLS. The history of its clients must be linearizable.
//!
//! | file | job |
//! |---|---|
//! | `store.rs` | the replicated application |
//! | `members.rs` | the members, which all run in this process |
//! | `network.rs` | partitions |
//! | `clients.rs` | writers and readers |
//! | `history.rs` | what they have seen, and its check |

mod clients;
mod history;
mod members;
mod network;
mod store;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clients::{Clients, WritesAt};
use members::{FOUNDERS, IDS, Members, Options, PAUSE};
use network::Cut;
use rsl_core::replica::{CertificateSource, Thumbprint, Tls};
use rsl_core::replicated::{OnDisk, restore_backup};
use store::{Add, DiskStore, Store, Sums};

/// A call that never ends fails the test.
const STEP_TIMEOUT: Duration = Duration::from_secs(240);

/// Each member has its own threads, and all connections have TLS.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_with_own_threads_and_tls() {
    let run = Run::new("tls", 21_000);
    let certified = rcgen::generate_simple_self_signed(["member".to_owned()]).unwrap();
    let pem = certified.cert.pem() + &certified.signing_key.serialize_pem();
    test_support::write_private(run.directory.join("member.pem"), pem).unwrap();
    let tls = Tls::plain();
    tls.set_source(CertificateSource::Directory(run.directory.clone())).unwrap();
    tls.set_thumbprints(Some(&Thumbprint::sha1(certified.cert.der()).to_string()), None, false, false)
        .unwrap();
    run.check(Cut::Hold, Arc::new(move |setup| setup.shared_threads(false).tls(tls.clone()))).await;
}

/// The members share threads and a journal, and have several votes in flight.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_with_journal_and_pipelining() {
    let run = Run::new("journal", 21_100);
    let journal = run.directory.join("journal");
    run.check(Cut::Hold, Arc::new(move |setup| setup.journal(&journal).pipelining(true))).await;
}

/// The packets of the members take trunks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_with_trunks() {
    let run = Run::new("trunks", 21_200);
    let has_lanes = |line: &str| line.starts_with("rsl_lanes{") && !line.ends_with(" 0");
    let lanes = async {
        while !tokio::task::spawn_blocking(rsl_core::metrics::text).await.unwrap().lines().any(has_lanes) {
            tokio::time::sleep(20 * PAUSE).await;
        }
    };
    let check =
        run.check(Cut::Close, Arc::new(|setup| setup.shared_threads(true).trunks_of_another_process()));
    tokio::join!(tokio::time::timeout(STEP_TIMEOUT, lanes), check).0.expect("packets take a trunk");
}

/// The leader answers reads by itself, also while it is cut off and does not know it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_with_read_leases() {
    let lease = Duration::from_millis(500);
    Run::new("leases", 21_300).check(Cut::Hold, Arc::new(move |setup| setup.read_lease(lease))).await;
}

/// A write that is applied twice, by a forward or by a replay, gives a sum that no order of the calls
/// explains.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn linearizable_with_writes_anywhere_and_a_state_on_disk() {
    let run = Run::new("disk", 21_400);
    let more = async |set: &_, clients: &_| run.lose_power(set, clients).await;
    run.check_with(Cut::Hold, Arc::new(|setup| setup), WritesAt::AnyMember, more).await;
}

/// The run of one test.
struct Run {
    /// It stays when the test fails.
    directory: PathBuf,
    /// The first of a hundred ports.
    port: u16,
    began: Instant,
}

impl Run {
    fn new(name: &str, port: u16) -> Run {
        let directory = tempfile::TempDir::with_prefix(format!("rsl-checked-load-{name}-")).unwrap().keep();
        Run { directory, port, began: Instant::now() }
    }

    /// Prints what comes next, with the time. Seen when the test fails.
    fn step(&self, what: &str) {
        println!("{:6.2} s: {what}", self.began.elapsed().as_secs_f64());
    }

    /// `cut` is how the leader is cut off.
    async fn check(&self, cut: Cut, options: Options) {
        self.check_with::<Store>(cut, options, WritesAt::Leader, async |_, _| ()).await;
    }

    /// `more` are faults beside those of every run.
    async fn check_with<A: Sums>(
        &self,
        cut: Cut,
        options: Options,
        writes_at: WritesAt,
        more: impl AsyncFnOnce(&Members<A>, &Clients<A>),
    ) {
        let set = Arc::new(Members::new(&self.directory.join("set"), self.port, Arc::clone(&options)).await);
        let all = async {
            for id in FOUNDERS {
                rsl_core::replicated::init_directory(self.directory.join(format!("set/{id}"))).unwrap();
                set.run(id).await;
            }
            let (clients, mut tasks) = Clients::start(&set, &IDS, writes_at);
            let faults = async {
                clients.progress(&FOUNDERS).await;
                self.hand_over(&set, &clients).await;
                self.partition(&set, &clients, cut).await;
                more(&set, &clients).await;
                self.replace_members(&set, &clients).await;
            };
            tokio::select! {
                () = faults => {}
                Some(ended) = tasks.join_next() => panic!("a client has ended: {ended:?}"),
            }
            clients.stop(tasks).await;
            self.step("restore a backup");
            restore(&set, &self.directory, self.port + 2, options).await;
            clients
        };
        let clients = tokio::time::timeout(STEP_TIMEOUT, all).await.expect("the last step ends");
        self.step("check the history");
        let calls = clients.history.check(&self.directory);
        self.step(&format!("{calls} calls are linearizable"));
        // The process keeps a journal open, and Windows deletes no open file.
        drop(std::fs::remove_dir_all(&self.directory));
    }

    async fn hand_over<A: Sums>(&self, set: &Members<A>, clients: &Clients<A>) {
        for id in [1, 2] {
            self.step(&format!("member {id} hands over"));
            let member = set.get(id);
            let run = member.watch().borrow().run;
            // Member 1 has to restart. An election may come between the promotion and the handover.
            loop {
                set.promote(id).await;
                clients.progress(&FOUNDERS).await;
                member.transfer_leadership().await;
                clients.progress(&FOUNDERS).await;
                if id != 1 || member.watch().borrow().run != run {
                    break;
                }
            }
        }
    }

    async fn partition<A: Sums>(&self, set: &Members<A>, clients: &Clients<A>, cut: Cut) {
        let others = |id: u8| -> Vec<u8> { FOUNDERS.into_iter().filter(|other| *other != id).collect() };
        let (leader, _) = set.leader().await;
        self.step(&format!("member {leader} leads, and is cut off"));
        set.network.isolate(leader, cut);
        clients.progress(&others(leader)).await;
        set.network.heal();
        clients.progress(&FOUNDERS).await;

        let behind = others(set.leader().await.0)[0];
        self.step(&format!("member {behind} is cut off until it needs a checkpoint"));
        set.network.isolate(behind, Cut::Close);
        clients.progress(&others(behind)).await;
        let mut progress = set.get(behind).watch();
        let run = progress.borrow().run;
        let needed = set.status(behind).await.accepted.decree.next();
        let serves = async |id: u8| set.status(id).await.log_range.min_decree_in_log <= needed;
        while serves(others(behind)[0]).await || serves(others(behind)[1]).await {
            // It changes no sum, so the history need not know it.
            let filler = Add { key: 0, amount: 0, padding: 1 << 20 };
            set.at_leader(async |leader| leader.write(&filler).await).await;
            set.at_leader(async |leader| leader.checkpoint().await).await;
        }
        set.network.heal();
        progress.wait_for(|progress| progress.run != run).await.unwrap();
        clients.progress(&FOUNDERS).await;
    }

    /// Stores lose what they have not synced: that of the leader, that of another member, and all at once.
    async fn lose_power(&self, set: &Members<OnDisk<DiskStore>>, clients: &Clients<OnDisk<DiskStore>>) {
        for (skipped, count) in [(0, 1), (1, 1), (0, 3)] {
            // A sync may have come just before.
            let mut has_lost = false;
            while !has_lost {
                let (leader, _) = set.leader().await;
                let from_leader = FOUNDERS.into_iter().cycle().skip_while(|id| *id != leader);
                let ids: Vec<u8> = from_leader.skip(skipped).take(count).collect();
                self.step(&format!("member {leader} leads, and {ids:?} lose power"));
                for id in &ids {
                    let member = set.get(*id);
                    set.kill(*id).await;
                    has_lost |= rsl_core::replicated::bindings::read_unchecked(&member, Sums::store)
                        != *DiskStore::open(set.store_file(*id)).sums();
                }
                for id in ids {
                    set.run(id).await;
                }
                clients.progress(&FOUNDERS).await;
            }
        }
        let (leader, _) = set.leader().await;
        self.step(&format!("member {leader} leads, and loses its store but not its log"));
        set.kill(leader).await;
        std::fs::remove_file(set.store_file(leader)).unwrap();
        set.run(leader).await;
        clients.progress(&FOUNDERS).await;
    }

    /// One member at a time loses its disk, while all others run: it votes again when all have answered it.
    async fn replace_members<A: Sums>(&self, set: &Members<A>, clients: &Clients<A>) {
        let (leader, _) = set.leader().await;
        self.step(&format!("member {leader} leads, and loses its disk"));
        set.wipe(leader).await;
        clients.progress(&FOUNDERS).await;

        self.step("add member 4");
        set.run(4).await;
        set.set_member(4, true).await;
        clients.progress(&IDS).await;
        self.step("remove member 1");
        set.promote(2).await;
        set.set_member(1, false).await;
        clients.progress(&[2, 3, 4]).await;
        // Until here its readers have shown that it answers nothing old.
        set.kill(1).await;

        self.step("member 3 loses its disk, and starts with a list that is out of date");
        set.wipe(3).await;
        clients.progress(&[2, 3, 4]).await;
        let (leader, member) = set.leader().await;
        self.step(&format!("member {leader} leads, and restarts"));
        member.shutdown().await;
        set.kill(leader).await;
        set.run(leader).await;
        clients.progress(&[2, 3, 4]).await;
    }
}

/// Ends a set without clients, and makes a new one with the same state from its backup.
async fn restore<A: Sums>(set: &Members<A>, directory: &Path, port: u16, options: Options) {
    let (backup, copies) = (directory.join("backup"), directory.join("copies"));
    set.at_leader(async |leader| leader.backup(&backup).await).await;
    let state = set.get(2).read(A::store).await.unwrap();
    for (id, _) in set.all() {
        set.kill(id).await;
    }
    let copy = Members::<A>::new(&copies, port, options).await;
    let members = FOUNDERS.map(|id| copy.member(id));
    for (id, member) in FOUNDERS.into_iter().zip(&members) {
        restore_backup(&backup, &copies, member.id(), &members).unwrap();
        copy.run(id).await;
    }
    for (id, member) in copy.all() {
        member.ready().await.unwrap();
        assert_eq!(member.read(A::store).await.unwrap(), state, "member {id}");
    }
    for id in FOUNDERS {
        copy.kill(id).await;
    }
}
