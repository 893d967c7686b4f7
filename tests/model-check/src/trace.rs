//! Formats counterexample traces.

use std::fmt::Write;

use super::action::Action;
use super::run::Context;
use super::state::State;
use super::transition::apply_action;

/// Formats each action, with the outcomes and events of the entries that were applied.
pub(super) fn format_trace(run: &Context, actions: &[Action]) -> String {
    let mut state = State::initial(run);
    let mut text = String::new();
    for (number, action) in (1..).zip(actions) {
        let _ = writeln!(text, "  {number:>2}. [time {}] {action}", state.now);
        let before = &state.machine_state;
        let applied = match action {
            Action::Deliver { message, time_steps } => Some(before.next_state(run, Some(message), *time_steps)),
            Action::Tick { time_steps } => Some(before.next_state(run, None, *time_steps)),
            _ => None,
        };
        if let Some(Ok((_, effects))) = applied.as_deref() {
            let outcomes = effects.outcomes.iter().map(|outcome| format!("{outcome:?}"));
            let events = effects.events.iter().map(|event| format!("event {:?}", event.kind));
            outcomes.chain(events).for_each(|line| {
                let _ = writeln!(text, "        {line}");
            });
        }
        let Some(next) = apply_action(run, &state, action) else { continue };
        state = next;
    }
    let _ = writeln!(text, "  then: {:?}", state.machine_state.view.locks);
    text
}
