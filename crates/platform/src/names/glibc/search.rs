//! Applies the search list to a host name and queries the name servers in order.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures_util::stream::{FuturesOrdered, FuturesUnordered, StreamExt};
use hickory_proto::op::Query;
use hickory_proto::rr::{Name, RecordType};
use tokio::time::{sleep, timeout};

use super::config::AddressFamily;
use super::query::{QueryOutcome, query};
use super::resolv_conf::{DNS_PORT, ResolvConf};
use crate::names::ResolveError;

/// How long to wait for one candidate name before also querying the next. Results are still used in list order, but an
/// unresponsive server costs one timeout instead of one per search domain.
const SEARCH_STAGGER_DELAY: Duration = Duration::from_millis(250);
const SERVERS_DEFAULT: &[SocketAddr] = &[SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), DNS_PORT)];

/// Returns the addresses of the first candidate name that has records.
pub(super) async fn search(conf: &ResolvConf, host: &str, family: AddressFamily) -> Result<Vec<IpAddr>, ResolveError> {
    let mut waiting = candidate_names(conf, host).into_iter();
    let mut running = FuturesOrdered::new();
    let mut error = ResolveError::Unknown;
    let mut skip_search_list = false;
    loop {
        if let Some(Candidate { name, is_from_search_list }) =
            waiting.find(|next| !(next.is_from_search_list && skip_search_list))
        {
            running.push_back(async move { (is_from_search_list, query_servers(conf, &name, family).await) });
        }
        let finished = tokio::select! {
            biased;
            finished = running.next() => finished,
            () = sleep(SEARCH_STAGGER_DELAY), if waiting.len() > 0 => continue,
        };
        let (is_from_search_list, outcome) = finished.ok_or(error)?;
        match outcome {
            _ if is_from_search_list && skip_search_list => continue,
            QueryOutcome::Records(addresses) if addresses.is_empty() => return Err(ResolveError::Unknown),
            QueryOutcome::Records(addresses) => return Ok(addresses),
            QueryOutcome::NoRecords => {}
            QueryOutcome::NoResponse => error = ResolveError::Unanswered,
            QueryOutcome::ServFail | QueryOutcome::Rejected if error == ResolveError::Unanswered => {}
            QueryOutcome::ServFail | QueryOutcome::Rejected => error = ResolveError::ServerFailure,
        }
        // SERVFAIL is the only failure after which glibc tries the remaining search domains.
        skip_search_list |= is_from_search_list && matches!(outcome, QueryOutcome::NoResponse | QueryOutcome::Rejected);
    }
}

struct Candidate {
    name: Name,
    is_from_search_list: bool,
}

fn candidate_names(conf: &ResolvConf, host: &str) -> Vec<Candidate> {
    let candidate = |text: &str, is_from_search_list| Some(Candidate { name: parse_name(text)?, is_from_search_list });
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
    // Build ASCII names from raw labels, because hickory's name parser rejects underscores in some positions.
    let name =
        if text.is_ascii() { Name::from_labels(text.split('.').map(str::as_bytes)) } else { Name::from_utf8(text) };
    name.and_then(|name| name.append_domain(&Name::root())).ok()
}

/// Queries the servers sequentially. A later server must not overtake a slow one, because the two can disagree: with
/// split-horizon DNS, the client would reach a different cluster.
async fn query_servers(conf: &ResolvConf, name: &Name, family: AddressFamily) -> QueryOutcome {
    let servers = if conf.servers.is_empty() { SERVERS_DEFAULT } else { &conf.servers };
    let types: &[RecordType] = match family {
        AddressFamily::Any => &[RecordType::A, RecordType::AAAA],
        AddressFamily::V4 => &[RecordType::A],
        AddressFamily::V6 => &[RecordType::AAAA],
    };
    // Queries stay open after they time out, so the next attempt can use a late response.
    let mut open: Vec<_> = servers.iter().map(|_| FuturesUnordered::new()).collect();
    let mut failure = QueryOutcome::NoResponse;
    for (position, server) in (0..conf.attempts).flat_map(|_| servers.iter().enumerate()) {
        let queries = &mut open[position];
        if queries.is_empty() {
            queries.extend(types.iter().enumerate().map(|(index, record_type)| async move {
                (index, query(conf, *server, Query::query(name.clone(), *record_type)).await)
            }));
        }
        let mut outcomes = [QueryOutcome::NoResponse, QueryOutcome::NoResponse];
        while let Ok(Some((index, result))) = timeout(conf.server_timeout(position), queries.next()).await {
            let Ok(outcome) = result else {
                queries.clear();
                outcomes.fill(QueryOutcome::NoResponse);
                break;
            };
            outcomes[index] = outcome;
        }
        match merge_outcomes(outcomes) {
            outcome @ (QueryOutcome::Records(_) | QueryOutcome::NoRecords) => return outcome,
            QueryOutcome::NoResponse => {}
            outcome => failure = outcome,
        }
    }
    failure
}

/// Merges the outcomes of the A and the AAAA query. Many servers mishandle AAAA, so its failure is ignored.
fn merge_outcomes(outcomes: [QueryOutcome; 2]) -> QueryOutcome {
    match outcomes {
        [QueryOutcome::Records(v4), QueryOutcome::Records(v6)] => QueryOutcome::Records([v4, v6].concat()),
        [records @ QueryOutcome::Records(_), _] | [_, records @ QueryOutcome::Records(_)] => records,
        [QueryOutcome::NoRecords, _] => QueryOutcome::NoRecords,
        // The A query failed, and there is no AAAA record. glibc moves on to the next search domain here, but another
        // server may have an A record, so report a failure in order to try the remaining servers first.
        [_, QueryOutcome::NoRecords] => QueryOutcome::ServFail,
        [QueryOutcome::NoResponse, failure] | [failure, _] => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_ascii_name_is_queried_in_punycode() {
        for text in ["bücher.example", "BÜCHER.example.", "bu\u{308}cher.example"] {
            assert_eq!(parse_name(text).unwrap().to_ascii(), "xn--bcher-kva.example.", "{text}");
        }
    }
}
