//! Which names are queried for a host, and on which servers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures_util::stream::{FuturesOrdered, FuturesUnordered, StreamExt};
use hickory_proto::op::Query;
use hickory_proto::rr::{Name, RecordType};
use tokio::time::{sleep, timeout};

use super::config::Family;
use super::query::{Outcome, query};
use super::resolv_conf::{PORT, ResolvConf};
use crate::names::ResolveError;

/// How long a name may take before the next one of the search list is queried, too. The results still count in the
/// order of the list, but a silent server costs one timeout instead of one per search domain.
const STAGGER: Duration = Duration::from_millis(250);
const SERVERS_DEFAULT: &[SocketAddr] = &[SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), PORT)];

/// Returns the addresses of the first candidate name that has records.
pub(super) async fn search(conf: &ResolvConf, host: &str, family: Family) -> Result<Vec<IpAddr>, ResolveError> {
    let mut waiting = candidates(conf, host).into_iter();
    let mut running = FuturesOrdered::new();
    let mut error = ResolveError::Unknown;
    let mut list_is_abandoned = false;
    loop {
        if let Some(Candidate { name, is_listed }) = waiting.find(|next| !(next.is_listed && list_is_abandoned)) {
            running.push_back(async move { (is_listed, query_servers(conf, &name, family).await) });
        }
        let finished = tokio::select! {
            biased;
            finished = running.next() => finished,
            () = sleep(STAGGER), if waiting.len() > 0 => continue,
        };
        let (is_listed, outcome) = finished.ok_or(error)?;
        match outcome {
            _ if is_listed && list_is_abandoned => continue,
            Outcome::Records(addresses) if addresses.is_empty() => return Err(ResolveError::Unknown),
            Outcome::Records(addresses) => return Ok(addresses),
            Outcome::NoRecords => {}
            Outcome::Silent => error = ResolveError::Unanswered,
            Outcome::ServFail | Outcome::Rejected if error == ResolveError::Unanswered => {}
            Outcome::ServFail | Outcome::Rejected => error = ResolveError::ServerFailure,
        }
        // SERVFAIL is the only failure after which glibc tries the remaining search domains.
        list_is_abandoned |= is_listed && matches!(outcome, Outcome::Silent | Outcome::Rejected);
    }
}

struct Candidate {
    name: Name,
    /// Whether the name comes from the search list.
    is_listed: bool,
}

fn candidates(conf: &ResolvConf, host: &str) -> Vec<Candidate> {
    let candidate = |text: &str, is_listed| Some(Candidate { name: parse_name(text)?, is_listed });
    let unchanged = candidate(host, false);
    if host.ends_with('.') {
        return unchanged.into_iter().collect();
    }
    let domains = conf.search.iter().map(|domain| domain.strip_prefix('.').unwrap_or(domain));
    let listed = domains.filter_map(|domain| candidate(&format!("{host}.{domain}"), true));
    let dots = host.matches('.').count();
    if dots >= conf.ndots {
        unchanged.into_iter().chain(listed).collect()
    } else {
        listed.chain(unchanged.filter(|_| dots > 0 || conf.search.is_empty() || !conf.no_tld_query)).collect()
    }
}

fn parse_name(text: &str) -> Option<Name> {
    let text = text.strip_suffix('.').unwrap_or(text);
    // Raw labels, because the parser rejects underscores in some positions.
    let name =
        if text.is_ascii() { Name::from_labels(text.split('.').map(str::as_bytes)) } else { Name::from_utf8(text) };
    name.and_then(|name| name.append_domain(&Name::root())).ok()
}

/// Queries one server after the other. A later server must not overtake a slow one, because the two can disagree: with
/// split-horizon DNS, the client would reach another cluster.
async fn query_servers(conf: &ResolvConf, name: &Name, family: Family) -> Outcome {
    let servers = if conf.servers.is_empty() { SERVERS_DEFAULT } else { &conf.servers };
    let types: &[RecordType] = match family {
        Family::Any => &[RecordType::A, RecordType::AAAA],
        Family::V4 => &[RecordType::A],
        Family::V6 => &[RecordType::AAAA],
    };
    // Queries stay open after their timeout, so a late response counts in the next attempt.
    let mut open: Vec<_> = servers.iter().map(|_| FuturesUnordered::new()).collect();
    let mut failure = Outcome::Silent;
    for (position, server) in (0..conf.attempts).flat_map(|_| servers.iter().enumerate()) {
        let queries = &mut open[position];
        if queries.is_empty() {
            queries.extend(types.iter().enumerate().map(|(index, record_type)| async move {
                (index, query(conf, *server, Query::query(name.clone(), *record_type)).await)
            }));
        }
        let mut outcomes = [Outcome::Silent, Outcome::Silent];
        while let Ok(Some((index, result))) = timeout(conf.timeout(position), queries.next()).await {
            let Ok(outcome) = result else {
                queries.clear();
                outcomes.fill(Outcome::Silent);
                break;
            };
            outcomes[index] = outcome;
        }
        match merge(outcomes) {
            outcome @ (Outcome::Records(_) | Outcome::NoRecords) => return outcome,
            Outcome::Silent => {}
            outcome => failure = outcome,
        }
    }
    failure
}

/// Merges the outcomes of the A and the AAAA query. Many servers mishandle AAAA, so its failure is ignored.
fn merge(outcomes: [Outcome; 2]) -> Outcome {
    match outcomes {
        [Outcome::Records(v4), Outcome::Records(v6)] => Outcome::Records([v4, v6].concat()),
        [records @ Outcome::Records(_), _] | [_, records @ Outcome::Records(_)] => records,
        [Outcome::NoRecords, _] => Outcome::NoRecords,
        // glibc continues with the search list here. The other servers may have an A record, so they come first.
        [_, Outcome::NoRecords] => Outcome::ServFail,
        [Outcome::Silent, failure] | [failure, _] => failure,
    }
}
