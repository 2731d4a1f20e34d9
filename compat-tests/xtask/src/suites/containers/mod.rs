//! The check "containers": the image and the Compose file of the example `http-store` keep every acknowledged
//! write through the faults of a deployment, and never begin a set by themselves. `sites` does the same for
//! the layouts with a witness.

mod http;
mod image;
mod load;
mod sites;
mod stack;

use std::fs;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use compat_support::native;

use self::load::Load;
use self::stack::{Member, Stack};
use crate::base::roll;
use crate::base::steps::{Outcome, Steps};
use crate::suites::examples;

pub(crate) use sites::add_nightly_steps;

const STEP: &str = "containers";
const MEMBERS: [Member; 3] = [1, 2, 3];
/// Only a check that fails waits so long.
const PATIENCE: Duration = Duration::from_secs(120);
/// Ten election delays, in which a set that may serve does so.
const TIME_TO_SERVE: Duration = Duration::from_secs(7);

pub(crate) fn add_step(steps: &mut Steps) {
    with_compose(steps, STEP, check);
}

fn with_compose(
    steps: &mut Steps,
    step: &str,
    check: impl FnOnce(&'static [&'static str]) -> Result<Outcome>,
) {
    if !steps.includes(step) {
        return;
    }
    match stack::find_compose() {
        Ok(compose) => steps.run(step, || check(compose)),
        Err(reason) => steps.skip(step, &reason.to_string()),
    }
}

fn check(compose: &'static [&'static str]) -> Result<Outcome> {
    ensure!(examples::build()?.is_ok(), "the examples do not compile");
    let image = image::build()?;
    let file = fs::read_to_string(deployment_file("compose.yaml"))?;
    let stack = Stack::new(compose, &image, &file, &MEMBERS)?;
    run(&stack).inspect_err(|_| stack.print_logs())?;
    drop(stack);
    sites::check_briefly(compose, &image)?;
    Ok(Outcome::check(true))
}

fn run(stack: &Stack) -> Result<()> {
    found(stack)?;
    let load = Load::new(stack, &MEMBERS, Duration::from_millis(50));
    load.beside(|| {
        kill_leader(stack, &load)?;
        disconnect_leader(stack, &load)?;
        lose_volume(stack, &load)?;
        replace_all(stack, &load)
    })?;
    restore(stack)?;
    load.beside(|| Ok(()))?;

    println!("all volumes are lost");
    stack.compose("down --volumes")?;
    stack.start(&MEMBERS)?;
    expect_no_set(stack)
}

fn found(stack: &Stack) -> Result<()> {
    println!("one member starts while the names of the others do not resolve");
    stack.start(&[1])?;
    until("member 1 is healthy", || stack.probe(1, "healthz").expect(200))?;
    let log = stack.log(1)?;
    ensure!(log.contains("memory_limit=512 MiB"), "the bound on open writes ignores the memory limit");

    println!("the operator begins the set");
    stack.start(&MEMBERS)?;
    for member in [1, 2] {
        stack.compose(&format!("exec -T store-{member} rsl init data/{member}"))?;
    }
    await_ready(stack)?;
    let metrics = stack.probe(1, "metrics").expect(200)?;
    let has_tls = |line: &str| line.starts_with("rsl_tls{") && line.ends_with(" 1");
    ensure!(metrics.lines().any(has_tls), "the secret is not in use");
    Ok(())
}

fn kill_leader(stack: &Stack, load: &Load<'_>) -> Result<()> {
    let leader = leader(stack)?;
    println!("the leader {leader} is killed");
    docker(&["kill", &stack.container(leader)?])?;
    load.progress(&others(leader))?;
    ensure!(can_spare_one(stack, others(leader)[0]).is_err(), "a rollout would stop a second member");
    stack.start(&[leader])?;
    load.progress(&MEMBERS)
}

fn disconnect_leader(stack: &Stack, load: &Load<'_>) -> Result<()> {
    let leader = leader(stack)?;
    println!("the leader {leader} is disconnected");
    let (network, container) = (stack.network(), stack.container(leader)?);
    docker(&["network", "disconnect", &network, &container])?;
    load.progress(&others(leader))?;
    docker(&["network", "connect", "--alias", &format!("store-{leader}"), &network, &container])?;
    stack.find_address(leader)?;
    load.progress(&MEMBERS)
}

fn lose_volume(stack: &Stack, load: &Load<'_>) -> Result<()> {
    await_ready(stack)?;
    let leader = leader(stack)?;
    println!("the leader {leader} loses its volume");
    docker(&["rm", "--force", &stack.container(leader)?])?;
    docker(&["volume", "rm", &stack.volume(leader)])?;
    load.progress(&others(leader))?;
    stack.start(&[leader])?;
    load.progress(&MEMBERS)
}

/// `rsl roll` runs in a further container, because only there the members' names resolve.
fn replace_all(stack: &Stack, load: &Load<'_>) -> Result<()> {
    let mut roll = stack.rsl_command(1, "roll store-1:4100 --lock /private/lock --settle 1s --timeout 2m");
    roll.args(["--run", "echo $MEMBER_ID >>/private/orders", "--done", "test -e /private/new-$MEMBER_ID"]);
    let private = stack.private_directory();
    roll::serve(
        || output_of(&mut roll).map(drop),
        &private.join("orders"),
        |member| {
            println!("the container of member {member} is replaced");
            let container = stack.container(member)?;
            docker(&["stop", "--time", "60", &container])?;
            let code = docker(&["wait", &container])?;
            ensure!(code == "0", "SIGTERM has ended member {member} with code {code}");
            docker(&["rm", &container])?;
            // The set serves without this member only if the one before it counts.
            load.progress(&others(member))?;
            fs::write(private.join(format!("new-{member}")), "")?;
            stack.start(&[member])
        },
    )?;
    load.progress(&MEMBERS)
}

/// The commands are those at the top of the Compose file.
fn restore(stack: &Stack) -> Result<()> {
    println!("the set is restored from a backup");
    stack.rsl_beside(1, "backup store-1:4100 /private/monday.backup")?;
    stack.compose("down --volumes")?;
    let members = "1@store-1:4100,2@store-2:4100,3@store-3:4100";
    for member in MEMBERS {
        let place = format!("--into data --id {member} --token tuesday --members {members}");
        stack.rsl_beside(member, &format!("restore /private/monday.backup {place}"))?;
    }
    stack.start(&MEMBERS)?;
    await_ready(stack)
}

/// The members reach each other, and still wait for the operator.
fn expect_no_set(stack: &Stack) -> Result<()> {
    for member in MEMBERS {
        until("an empty member names the command", || {
            let reason = stack.probe(member, "readyz").expect(503)?;
            ensure!(reason.contains(&format!("rsl init /var/lib/store/data/{member}")), "{reason}");
            Ok(())
        })?;
    }
    let write = stack.put(1, "colour", "red", TIME_TO_SERVE);
    ensure!(matches!(write.status, Some(503 | 504)), "a write to the empty members got {write:?}");
    for member in MEMBERS {
        stack.probe(member, "healthz").expect(200)?;
        stack.probe(member, "readyz").expect(503)?;
    }
    Ok(())
}

fn can_spare_one(stack: &Stack, member: Member) -> Result<String> {
    docker(&["exec", &stack.container(member)?, "rsl", "monitor", "--ready-for-swap", "127.0.0.1:4101"])
}

fn await_ready(stack: &Stack) -> Result<()> {
    for member in MEMBERS {
        until(&format!("member {member} is ready"), || stack.probe(member, "readyz").expect(200))?;
    }
    Ok(())
}

fn leader(stack: &Stack) -> Result<Member> {
    let leads = |member: &Member| stack.get(*member, "status").body.contains(r#""leads":true"#);
    until("a member leads", || MEMBERS.into_iter().find(leads).context("none does"))
}

fn others(member: Member) -> Vec<Member> {
    MEMBERS.into_iter().filter(|other| *other != member).collect()
}

fn until<T>(goal: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let end = Instant::now() + PATIENCE;
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) if Instant::now() > end => bail!("waited in vain until {goal}: {error:#}"),
            Err(_) => thread::sleep(Duration::from_millis(200)),
        }
    }
}

fn docker(arguments: &[&str]) -> Result<String> {
    output_of(Command::new("docker").args(arguments))
}

/// What a command that succeeds has printed, without the line end.
fn output_of(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    let [printed, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{command:?} ended with {}\n{printed}{errors}", output.status);
    Ok(printed.trim_end().to_owned())
}

fn deployment_file(name: &str) -> std::path::PathBuf {
    native::root().join("rsl-core/examples/http-store/deploy").join(name)
}
