//! The live terminal view of a rehearsal: the current step, the load, and a line for each replica.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use parking_lot::Mutex;

use super::plan::Side;
use super::sampler::{Observed, Samples};

/// The interval between redraws.
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// The progress of a rehearsal, shared with the view.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The name of the current step.
    step: Mutex<String>,
    step_number: Mutex<usize>,
    /// For each replica, by index, what it was last started as. `None` if it has not run yet.
    last_starts: Mutex<Vec<Option<StartedAs>>>,
}

#[derive(Clone, Debug)]
struct StartedAs {
    id: String,
    side: Side,
    version: u16,
}

impl Progress {
    /// Records the start of a step.
    pub(super) fn announce(&self, step: &str) {
        step.clone_into(&mut self.step.lock());
        *self.step_number.lock() += 1;
    }

    /// Records the start of a replica's process.
    pub(super) fn note_start(&self, index: usize, id: &str, side: Side, version: u16) {
        let mut last_starts = self.last_starts.lock();
        if last_starts.len() <= index {
            last_starts.resize(index + 1, None);
        }
        last_starts[index] = Some(StartedAs { id: id.to_owned(), side, version });
    }
}

/// The running view. Dropping it clears it from the terminal.
#[derive(Debug)]
pub(super) struct View {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl View {
    /// Starts showing the current step, each replica's latest sample, and the number of acknowledged
    /// requests.
    pub(super) fn start(
        progress: Arc<Progress>,
        replicas: Vec<Samples>,
        acknowledged: impl Fn() -> u64 + Send + 'static,
    ) -> View {
        let stop = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&stop);
        let thread = std::thread::spawn(move || show(&progress, &replicas, &acknowledged, &stop_flag));
        View { stop, thread: Some(thread) }
    }
}

impl Drop for View {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // A failure of the view does not affect the rehearsal.
            let _ = thread.join();
        }
    }
}

fn show(progress: &Progress, replicas: &[Samples], acknowledged: &impl Fn() -> u64, stop: &AtomicBool) {
    let all = MultiProgress::new();
    let line = || {
        let bar = all.add(ProgressBar::new_spinner());
        // The template is a constant, so this cannot fail.
        if let Ok(style) = ProgressStyle::with_template("{msg}") {
            bar.set_style(style);
        }
        bar
    };
    let step = line();
    let load = line();
    let lines: Vec<ProgressBar> = replicas.iter().map(|_| line()).collect();
    let began = Instant::now();
    let mut last_count = acknowledged();
    let mut last_measured = began;
    let mut rate = 0.0;
    while !stop.load(Ordering::Relaxed) {
        let now = Instant::now();
        let count = acknowledged();
        if now - last_measured >= Duration::from_secs(1) {
            rate = (count - last_count) as f64 / (now - last_measured).as_secs_f64();
            last_count = count;
            last_measured = now;
        }
        let seconds = began.elapsed().as_secs();
        step.set_message(format!(
            "{seconds:>4} s  {}. {}",
            *progress.step_number.lock(),
            *progress.step.lock()
        ));
        load.set_message(format!("        {count} requests acknowledged, {rate:.0} per second"));
        let last_starts = progress.last_starts.lock();
        for (index, (bar, samples)) in lines.iter().zip(replicas).enumerate() {
            let latest = samples.lock().last().copied();
            let (seen, decree) = latest.map_or((Observed::Down, 0), |sample| (sample.seen, sample.decree));
            let Some(StartedAs { id, side, version }) = last_starts.get(index).and_then(Option::as_ref)
            else {
                continue;
            };
            let word = seen.word();
            bar.set_message(format!("        {id:<6} {side:<4} v{version}  {word:<20} decree {decree}"));
        }
        drop(last_starts);
        std::thread::sleep(REDRAW_INTERVAL);
    }
    // Bars that are not finished would stay on the screen.
    for bar in lines.iter().chain([&step, &load]) {
        bar.finish_and_clear();
    }
}
