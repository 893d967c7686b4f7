//! Simulates entire clusters over a range of seeds: `cargo run --release -p leasehold-simulation --bin sim -- --seeds N
//! --steps M`.

mod arguments;
mod runner;
mod summary;

use std::process::ExitCode;

use arguments::Arguments;
use mad_turmoil::time::SimClocksGuard;
use tracing_subscriber::EnvFilter;

fn main() -> ExitCode {
    if std::env::args().any(|arg| arg == "--help" || arg == "-h") {
        println!("{}", arguments::USAGE);
        return ExitCode::SUCCESS;
    }
    let arguments = match Arguments::parse(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(problem) => {
            eprintln!("{problem}\n\n{}", arguments::USAGE);
            return ExitCode::from(2);
        }
    };
    let result = if arguments.is_child {
        // The HTTP/2 library discards streams on a one-second timer that reads std's clock. This guard makes that clock
        // follow simulated time too.
        let _clock = SimClocksGuard::init();
        if let Ok(filter) = EnvFilter::try_from_default_env() {
            tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false).init();
        }
        runner::run_as_child(&arguments)
    } else {
        runner::run_all_seeds(&arguments)
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::SimClocksGuard;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "libraries use this clock")]
    fn std_instant_follows_simulated_clock() {
        let _clock = SimClocksGuard::init();
        let mut simulation = turmoil::Builder::new().build();
        simulation.client("host", async {
            let before = Instant::now();
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert_eq!(before.elapsed().as_secs(), 5);
            Ok(())
        });
        simulation.run().unwrap();
    }
}
