//! The queue on a set of three members.

use std::time::Duration;

use job_queue::{Answer, Command, Job, Queue};
use rsl_core::replicated::OnDisk;
use rsl_core::testing::TestSet;

fn jobs(queue: &OnDisk<Queue>) -> Vec<Job> {
    queue.jobs().unwrap().map(Result::unwrap).collect()
}

#[tokio::test]
async fn a_job_outlives_its_worker_and_the_leader() {
    let mut set = TestSet::start_on_disk(3, Queue::open).await;
    let leader = set.leader().await;
    let (other, add) = ((leader + 1) % 3, Command::Add("mail".to_owned()));
    assert_eq!(set.member(other).write_anywhere(&add, Duration::from_secs(60)).await.unwrap(), Answer::Done);
    let Answer::Taken((first, _)) = set.write(&Command::Take { millis: 200 }).await else { panic!("no job") };
    set.stop(leader).await;

    // Nobody writes, so only the alarm can end the lease.
    let (mut now, mut changes) = set.member(other).follow(jobs).await.unwrap();
    while now[0].0 == first {
        assert!(changes.next().await.unwrap().command.is_none());
        now = set.member(other).read_local(jobs).unwrap();
    }
    assert_eq!(set.write(&Command::Finish(now[0].0)).await, Answer::LeaseOver);
    let Answer::Taken(job) = set.write(&Command::Take { millis: 600_000 }).await else { panic!("no job") };
    assert_eq!(job.1, "mail");
    assert_eq!(set.write(&Command::Take { millis: 1 }).await, Answer::Empty);
    assert_eq!(set.write(&Command::Finish(first)).await, Answer::LeaseOver);

    set.restart(leader).await;
    assert_eq!(set.same_state(jobs).await, std::slice::from_ref(&job));
    assert_eq!(set.write(&Command::Finish(job.0)).await, Answer::Done);
    assert_eq!(set.same_state(jobs).await, []);
}

#[tokio::test]
async fn random_faults_leave_the_members_alike() {
    let command = |number: u64| match number % 3 {
        0 => Command::Take { millis: (number % 100) as u32 },
        _ => Command::Add(format!("job\n{number}")),
    };
    assert_eq!(TestSet::start_on_disk(3, Queue::open).await.shake(1, 5, command, jobs).await, Ok(()));
}
