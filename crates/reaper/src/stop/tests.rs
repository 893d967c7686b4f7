//! A table of stops: the events of a job, and the actions that they must cause.

use std::time::Duration;

use leasehold_client::clock::Clock;
use rustix::process::Signal;

use super::{Action, Event, Job, Member, Notice, StopMachine};
use crate::control::{Instruction, Report, StopRequest};
use crate::margins::SignalMargins;

const STEP_MS: u64 = 50;
const END_MS: u64 = 8_000;
/// SIGTERM is due with 1 s left, and SIGKILL with 250 ms.
const TTL: Duration = Duration::from_secs(6);

const TERM: Signal = Signal::TERM;
const INT: Signal = Signal::INT;
const HUP: Signal = Signal::HUP;
const QUIT: Signal = Signal::QUIT;
const USR1: Signal = Signal::USR1;
const CONT: Signal = Signal::CONT;

/// What happens at one point of a scenario.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// `leasehold lock` receives a signal.
    Signal(Signal),
    /// The witness receives a signal.
    Witness(Signal),
    /// The command ends, by this signal if any.
    Ends(Option<Signal>),
    /// The terminal's signal ends the command.
    Key(Signal),
    Exits(&'static str),
    Other(Event),
    /// The deadline no longer advances.
    RenewalsFail,
    ListingFails,
}

/// The processes, as a chain in which each is the parent of the next. Their names give their properties.
struct FakeJob {
    chain: Vec<&'static str>,
    can_list: bool,
}

impl Job<&'static str> for FakeJob {
    fn members(&self, signal: Signal) -> Vec<Member<&'static str>> {
        let member = |name: &&'static str| Member {
            process: *name,
            is_command: *name == "command",
            is_in_group: *name != "daemon",
            shares_control_group: *name != "snap",
            ignores_signal: *name == "background" && [INT, QUIT].contains(&signal),
        };
        self.chain.iter().filter(|_| self.can_list).map(member).collect()
    }

    fn orphans(&self) -> Vec<&'static str> {
        self.chain.iter().take(1).filter(|_| self.can_list).copied().collect()
    }

    fn has_witness(&self) -> bool {
        true
    }
}

type Timed<T> = (u64, T);

/// Runs a scenario until its end, or until no process is left. Returns the actions without those that only repeat: the
/// acknowledgements, and all rounds of SIGKILL but the first.
fn run(children: &[&'static str], steps: &[Timed<Step>]) -> Vec<Timed<Action<&'static str>>> {
    let start = Clock::system().now();
    let mut machine = StopMachine::new(start, start.after(TTL), SignalMargins::from_ttl(TTL));
    let mut job = FakeJob { chain: [&["command"], children].concat(), can_list: true };
    let (mut actions, mut is_renewed) = (Vec::new(), true);
    for ms in (0..END_MS).step_by(STEP_MS as usize) {
        let now = start.after(Duration::from_millis(ms));
        let mut events =
            Vec::from_iter(is_renewed.then_some(Event::Instruction(Instruction::Deadline(now.after(TTL)))));
        for (_, step) in steps.iter().filter(|(at, _)| *at == ms) {
            let (event, exited) = match *step {
                Step::Signal(signal) => {
                    let request = StopRequest { signal, is_for_group: signal != TERM };
                    (Some(Event::Instruction(Instruction::Stop(request))), "")
                }
                Step::Witness(signal) => (Some(Event::Witnessed(signal)), ""),
                Step::Ends(signal) => (Some(Event::CommandEnded { signal, is_from_terminal: false }), "command"),
                Step::Key(key) => (Some(Event::CommandEnded { signal: Some(key), is_from_terminal: true }), "command"),
                Step::Exits(name) => (Some(Event::ChildExited), name),
                Step::Other(event) => (Some(event), ""),
                Step::RenewalsFail | Step::ListingFails => (None, ""),
            };
            is_renewed &= !matches!(step, Step::RenewalsFail);
            job.can_list &= !matches!(step, Step::ListingFails);
            job.chain.retain(|name| *name != exited);
            events.extend(event);
        }
        if job.chain.is_empty() {
            break;
        }
        let mut due: Vec<_> = events.into_iter().flat_map(|event| machine.on_event(event, now, &job)).collect();
        due.extend(machine.on_time(now, &job));
        for action in due {
            let is_repeated = action == Action::KillAll && actions.iter().any(|(_, earlier)| *earlier == action);
            if !is_repeated && action != Action::Report(Report::StopReceived) {
                actions.push((ms, action));
            }
        }
    }
    actions
}

/// A name, the command's descendants, the steps and the expected actions.
type Case = (&'static str, &'static [&'static str], &'static [Timed<Step>], &'static [Timed<Action<&'static str>>]);

const GETS_USR1: Step = Step::Other(Event::Instruction(Instruction::Signal(USR1)));
const STOPPING: Action<&str> = Action::Notice(Notice::Stopping);
const LEFTOVERS: Action<&str> = Action::Notice(Notice::Leftovers);
const SURVIVORS: Action<&str> = Action::Notice(Notice::Survivors);

#[rustfmt::skip]
const CASES: &[Case] = {
    use Action::{KillAll, Signal as To, SignalCommand, SignalGroup, TerminateAll};
    use Step::{Ends, Exits, Key, ListingFails, Other, RenewalsFail, Signal as Gets, Witness};
    &[
        ("the command ends by itself", &[], &[(1_000, Ends(None))], &[]),
        ("the end of a pipeline finishes its output", &["tee"], &[(0, Ends(None)), (150, Exits("tee"))], &[]),
        ("a leftover is killed", &["helper"], &[(0, Ends(None)), (1_250, Exits("helper"))],
            &[(200, LEFTOVERS), (200, TerminateAll), (1_200, KillAll)]),
        ("docker stop, and a long cleanup", &["child"], &[(0, Gets(TERM))], &[(250, SignalCommand(TERM))]),
        ("docker stop of a job behind a shell", &["job"], &[(0, Gets(TERM)), (300, Ends(Some(TERM)))],
            &[(250, SignalCommand(TERM)), (500, To("job", TERM)), (500, To("job", CONT)), (2_500, STOPPING)]),
        ("a child is signaled once its parent has ended", &["shell", "job"],
            &[(0, Gets(TERM)), (300, Ends(None)), (1_000, Exits("shell")), (2_000, Exits("job"))],
            &[(250, SignalCommand(TERM)), (500, To("shell", TERM)), (500, To("shell", CONT)),
              (1_000, To("job", TERM)), (1_000, To("job", CONT))]),
        ("a further SIGTERM is forwarded, and does not kill", &["job"],
            &[(0, Gets(TERM)), (300, Ends(Some(TERM))), (4_000, Gets(TERM))],
            &[(250, SignalCommand(TERM)), (500, To("job", TERM)), (500, To("job", CONT)), (2_500, STOPPING),
              (4_250, To("job", TERM)), (4_250, To("job", CONT))]),
        ("systemctl stop", &["job"], &[(0, Gets(TERM)), (0, Witness(TERM)), (50, Ends(Some(TERM)))],
            &[(250, To("job", CONT)), (2_250, STOPPING)]),
        ("systemctl stop ends the command before it is reported", &["job"],
            &[(0, Witness(TERM)), (0, Ends(Some(TERM))), (900, Gets(TERM))], &[(900, To("job", CONT)), (2_900, STOPPING)]),
        ("systemctl stop with SendSIGHUP", &["job"],
            &[(0, Gets(TERM)), (0, Gets(HUP)), (0, Witness(TERM)), (0, Witness(HUP)), (50, Ends(Some(TERM)))],
            &[(250, To("job", CONT)), (2_250, STOPPING)]),
        ("systemctl stop misses another control group", &["snap"],
            &[(0, Gets(TERM)), (0, Witness(TERM)), (50, Ends(Some(TERM)))],
            &[(250, To("snap", TERM)), (250, To("snap", CONT)), (2_250, STOPPING)]),
        ("SIGINT ends the shell, and has reached its job", &["job"], &[(0, Gets(INT)), (300, Ends(Some(INT)))],
            &[(250, SignalGroup(INT)), (500, To("job", CONT)), (2_500, STOPPING)]),
        ("Ctrl-C has reached the job, which may be suspended", &["job"], &[(0, Key(INT))],
            &[(200, To("job", CONT)), (2_200, STOPPING)]),
        ("Ctrl-C is ignored by a background job", &["background"], &[(0, Key(INT))],
            &[(200, To("background", TERM)), (200, To("background", CONT)), (2_200, STOPPING)]),
        ("Ctrl-C misses a daemon", &["daemon"], &[(0, Key(INT))],
            &[(200, To("daemon", TERM)), (200, To("daemon", CONT)), (2_200, STOPPING)]),
        ("SIGTERM after Ctrl-C", &["job"], &[(0, Key(INT)), (3_000, Gets(TERM))],
            &[(200, To("job", CONT)), (2_200, STOPPING), (3_250, To("job", TERM)), (3_250, To("job", CONT))]),
        ("a dump is no stop", &["helper"], &[(0, Gets(QUIT)), (0, Witness(QUIT)), (3_000, Ends(None)), (4_250, Exits("helper"))],
            &[(3_200, LEFTOVERS), (3_200, TerminateAll), (4_200, KillAll)]),
        ("a reload is no stop", &["helper"], &[(0, Gets(HUP)), (300, Ends(None)), (550, Exits("helper"))],
            &[(250, SignalGroup(HUP)), (500, LEFTOVERS), (500, TerminateAll)]),
        ("a cancelled query is no stop", &["helper"], &[(0, Gets(INT)), (3_000, Ends(None)), (3_250, Exits("helper"))],
            &[(250, SignalGroup(INT)), (3_200, LEFTOVERS), (3_200, TerminateAll)]),
        ("a dump during a stop spares no orphan", &["job"],
            &[(0, Gets(TERM)), (1_000, Gets(QUIT)), (2_000, Ends(None)), (3_000, Exits("job"))],
            &[(250, SignalCommand(TERM)), (1_250, SignalGroup(QUIT)), (2_200, To("job", TERM)), (2_200, To("job", CONT))]),
        ("a signal to the command alone is no stop", &["helper"], &[(0, Ends(Some(TERM))), (250, Exits("helper"))],
            &[(200, LEFTOVERS), (200, TerminateAll)]),
        ("kill %1 of a job that reads the terminal", &[],
            &[(0, Other(Event::CommandSuspended(Signal::TSTP))), (1_000, Other(Event::Instruction(Instruction::Signal(CONT)))),
              (1_000, Gets(TERM)), (1_050, Other(Event::CommandSuspended(Signal::TTIN)))],
            &[(0, Action::Report(Report::Stopped(Signal::TSTP))), (1_000, SignalGroup(CONT)),
              (1_250, SignalCommand(TERM)), (1_250, SignalGroup(CONT))]),
        ("the pid of a reaped command is not signaled", &["job"],
            &[(0, Key(INT)), (1_000, GETS_USR1), (1_000, Gets(HUP))],
            &[(200, To("job", CONT)), (1_250, To("job", HUP)), (2_200, STOPPING)]),
        ("each SIGUSR1 is forwarded at once", &["child"], &[(0, GETS_USR1), (0, GETS_USR1), (100, GETS_USR1)],
            &[(0, SignalGroup(USR1)), (0, SignalGroup(USR1)), (100, SignalGroup(USR1))]),
        ("a fatal SIGUSR1 is no stop", &["helper"], &[(0, GETS_USR1), (300, Ends(Some(USR1))), (550, Exits("helper"))],
            &[(0, SignalGroup(USR1)), (500, LEFTOVERS), (500, TerminateAll)]),
        ("SIGTTIN suspends no child", &["child"], &[(0, Other(Event::Instruction(Instruction::Signal(Signal::TTIN))))],
            &[(0, SignalCommand(Signal::TTIN))]),
        ("a second Ctrl-C follows the first", &[], &[(0, Gets(INT)), (100, Gets(INT))],
            &[(250, SignalGroup(INT)), (350, SignalGroup(INT))]),
        ("the lease expires", &[], &[(0, RenewalsFail), (5_800, Ends(None))],
            &[(5_000, Action::Report(Report::LeaseExpiring)), (5_000, TerminateAll), (5_750, KillAll)]),
        ("the lease expires during a stop", &["job"], &[(0, RenewalsFail), (0, Key(INT)), (5_800, Exits("job"))],
            &[(200, To("job", CONT)), (2_200, STOPPING), (5_000, Action::Report(Report::LeaseExpiring)),
              (5_000, TerminateAll), (5_750, KillAll)]),
        ("a process survives the maximum hold", &[],
            &[(0, Other(Event::Instruction(Instruction::Terminate(Duration::from_millis(750)))))],
            &[(0, TerminateAll), (750, KillAll), (2_750, SURVIVORS)]),
        ("the wrapper is killed", &[], &[(0, Other(Event::WrapperDied)), (50, Ends(None))], &[(0, KillAll)]),
        ("a stop without a listing still waits", &["job"], &[(0, ListingFails), (0, Gets(TERM)), (300, Ends(Some(TERM)))],
            &[(250, SignalCommand(TERM)), (2_500, STOPPING)]),
    ]
};

#[test]
fn events_cause_the_actions_of_the_table() {
    for (name, children, steps, expected) in CASES {
        assert_eq!(run(children, steps), *expected, "{name}");
    }
}

/// The reaper sleeps as long as `next_delay` allows. Two signals that it sent together would merge in the kernel.
#[test]
fn repeated_stop_signals_keep_their_interval() {
    let start = Clock::system().now();
    let at = |ms| start.after(Duration::from_millis(ms));
    let job = FakeJob { chain: vec!["command"], can_list: true };
    let mut machine = StopMachine::new(start, start.after(TTL), SignalMargins::from_ttl(TTL));
    let stop = Event::Instruction(Instruction::Stop(StopRequest { signal: TERM, is_for_group: false }));
    machine.on_event(stop, at(0), &job);
    machine.on_event(stop, at(30), &job);
    let (mut now, mut forwarded) = (at(30), Vec::new());
    while now < at(1_000) {
        forwarded.extend(machine.on_time(now, &job).into_iter().map(|action| (now, action)));
        now = now.after(machine.next_delay(now));
    }
    assert_eq!(forwarded, [(at(250), Action::SignalCommand(TERM)), (at(280), Action::SignalCommand(TERM))]);
}

#[test]
fn long_stop_lists_processes_once_a_second() {
    struct CountingJob(std::cell::Cell<u32>);
    impl Job<u32> for CountingJob {
        fn members(&self, _: Signal) -> Vec<Member<u32>> {
            Vec::new()
        }
        fn orphans(&self) -> Vec<u32> {
            self.0.set(self.0.get() + 1);
            vec![7]
        }
        fn has_witness(&self) -> bool {
            false
        }
    }
    let (start, job) = (Clock::system().now(), CountingJob(0.into()));
    let mut machine = StopMachine::new(start, start.after(Duration::from_secs(3_600)), SignalMargins::from_ttl(TTL));
    machine.on_event(Event::CommandEnded { signal: Some(INT), is_from_terminal: true }, start, &job);
    for ms in (0..100_000).step_by(10) {
        machine.on_time(start.after(Duration::from_millis(ms)), &job);
    }
    assert!((100..110).contains(&job.0.get()), "{} listings in 100 s", job.0.get());
}
