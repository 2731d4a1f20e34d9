//! Two sites and a witness: ranks, a lone full member, and compressed checkpoints.

use super::helpers::copy_of;
use super::verdicts::findings;
use super::*;
use crate::net::tls::fixture::Place;
use crate::replica::Setup;
use crate::types::Decree;

/// Two full members and the witness 3.
fn two_and_a_witness() -> Vec<Member> {
    let mut all = members(3);
    all[2] = all[2].clone().witness();
    all
}

fn witness(directory: &Path, members: &[Member]) -> Witness {
    Witness::start(founder(directory, "3", members).unwrap()).unwrap()
}

async fn start_with(
    directory: &Path,
    id: usize,
    members: &[Member],
    change: impl FnOnce(Setup) -> Setup,
) -> Replicated<Texts> {
    let settings = founder(directory, &id.to_string(), members).unwrap().setup(change);
    Replicated::start(settings, Texts::default).await.unwrap()
}

/// The checkpoints in the directory of a member, oldest first.
fn checkpoints(directory: &Path, id: usize) -> Vec<Vec<u8>> {
    let files = directory.join(id.to_string()).read_dir().unwrap().map(|entry| entry.unwrap().path());
    let decree = |path: &Path| path.file_name()?.to_str()?.strip_suffix(".codex")?.parse().ok().map(Decree);
    let sorted: BTreeMap<_, _> = files.filter_map(|path| Some((decree(&path)?, path))).collect();
    // The member may delete an old one meanwhile.
    sorted.values().filter_map(|path| std::fs::read(path).ok()).collect()
}

fn contains(file: &[u8], text: &str) -> bool {
    file.windows(text.len()).any(|part| part == text.as_bytes())
}

/// [V7-71]
#[tokio::test(flavor = "multi_thread")]
async fn the_lead_returns_to_the_highest_member() {
    let (place, all) = (Place::new(), members(3));
    let start =
        |id: usize| start_with(&place.0, id, &all, move |setup| setup.lead_priority([0, 1, 7][id - 1]));
    let set = [start(1).await, start(2).await, start(3).await];
    until(|| set[2].is_leader()).await;
    write(&set, "a=1").await;
    set[2].shutdown().await;
    until(|| set[1].is_leader()).await;
    let home = start(3).await;
    until(|| home.is_leader()).await;
    assert_eq!(write(std::slice::from_ref(&home), "a=2").await, "1");
}

/// [V7-72]
#[tokio::test(flavor = "multi_thread")]
async fn a_full_member_gets_the_whole_state_from_the_witness() {
    let (place, all) = (Place::new(), two_and_a_witness());
    let set = [start(&place.0, 1, &all).await, start(&place.0, 2, &all).await];
    let witness = witness(&place.0, &all);
    write(&set, "a=1").await;
    until_voting(&witness).await;
    assert!(!set[leader(&set).await].transfer_leadership_to(all[2].id()).await);
    assert_eq!(set[0].members().iter().map(Member::is_witness).collect::<Vec<_>>(), [false, false, true]);

    set[1].shutdown().await;
    write(&set[..1], "a=alone").await;
    set[0].checkpoint().await.unwrap();
    write(&set[..1], "b=logged").await;
    set[0].shutdown().await;

    let returned = [start(&place.0, 2, &all).await];
    returned[0].ready().await.unwrap();
    assert_eq!([write(&returned, "a=").await, write(&returned, "b=").await], ["alone", "logged"]);
    assert!(findings(&returned[0]).differences.is_empty());
}

/// [V7-72]
#[tokio::test(flavor = "multi_thread")]
async fn a_witness_joins_only_two_full_voters_and_with_a_checkpoint() {
    let (place, all) = (Place::new(), two_and_a_witness());
    let mut set = vec![start(&place.0, 1, &all[..1]).await];
    write(&set, "a=saved").await;
    let _witness = Witness::start(Settings::joining(&place.0, all[2].clone())).unwrap();
    let refusal = set[0].add_member(all[2].clone()).await.unwrap_err().to_string();
    assert!(refusal.contains("two"), "{refusal}");

    set.push(Replicated::start(Settings::joining(&place.0, all[1].clone()), Texts::default).await.unwrap());
    for added in &all[1..] {
        set[leader(&set).await].add_member(added.clone()).await.unwrap();
    }
    assert!(contains(checkpoints(&place.0, 3).last().unwrap(), "a=saved"));
    let other = 1 - leader(&set).await;
    set[1 - other].remove_member(all[other].id()).await.unwrap_err();
    set.remove(other).shutdown().await;
    assert_eq!(write(&set, "a=later").await, "saved");
}

/// [V7-72]
#[tokio::test(flavor = "multi_thread")]
async fn a_member_cannot_start_in_another_role() {
    let (place, all) = (Place::new(), two_and_a_witness());
    let refusal = Witness::start(founder(&place.0, "1", &all).unwrap()).unwrap_err().to_string();
    assert!(refusal.contains("witness"), "{refusal}");
    let started = Replicated::start(founder(&place.0, "3", &all).unwrap(), Texts::default).await;
    let refusal = started.err().unwrap().to_string();
    assert!(refusal.contains("rsl witness"), "{refusal}");
}

/// [V7-75]
#[tokio::test(flavor = "multi_thread")]
async fn only_a_member_that_is_told_to_compresses_and_all_load_it() {
    let (place, all) = (Place::new(), members(2));
    let value = "shipped ".repeat(20_000);
    for compresses in [false, true] {
        let set = [start_with(&place.0, 1, &all[..1], |setup| setup.compress(compresses)).await];
        write(&set, &format!("a={value}")).await;
        set[0].checkpoint().await.unwrap();
        let file = checkpoints(&place.0, 1).pop().unwrap();
        assert_eq!([contains(&file, "RSLAPP08"), file.len() < value.len() / 3], [compresses; 2]);
        set[0].shutdown().await;
    }
    let set = [start(&place.0, 1, &all[..1]).await];
    let joiner =
        Replicated::start(Settings::joining(&place.0, all[1].clone()), Texts::default).await.unwrap();
    set[leader(&set).await].add_member(all[1].clone()).await.unwrap();
    assert!(joiner.read(|texts| texts.0["a"] == value).await.unwrap());
}

/// The directory is never changed [V7-75].
#[tokio::test(flavor = "multi_thread")]
async fn a_kept_compressed_checkpoint_opens() {
    let place = copy_of("compressed");
    let set = [start(&place.0, 1, &members(1)).await];
    assert_eq!([write(&set, "a=").await, write(&set, "b=").await], ["shipped ".repeat(100), "logged".into()]);
}
