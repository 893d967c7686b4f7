//! The proxies through which all traffic between the copies and the nodes passes.
//!
//! Each copy has its own ports. They identify the copy behind a request, and let a fault hit that copy alone.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt as _;
use leasehold_local_cluster::{Chunk, NodeAddresses, bind_five_digit_port, relay};
use leasehold_os as os;
use leasehold_platform::net::ByteStream;
use leasehold_platform::tls::Protocol;
use rand::seq::IndexedRandom as _;
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::processes::{ProcessTree, Requester};
use super::tls::Encryption;

const BACKLOG: u32 = 1_024;
/// The delay after a failed `accept`, for example for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(10);
/// What precedes a node's port in the responses of discovery and Sentinel.
const PORT_PREFIXES: [&[u8]; 4] = [b"127.0.0.1:", b"127.0.0.1 ", b"127.0.0.1\r\n$5\r\n", b"$4\r\nport\r\n$5\r\n"];

#[derive(Debug, Clone, Default)]
pub(super) struct Conditions {
    /// A copy that reaches no node. Its traffic is held back, as by TCP.
    pub(super) isolated_copy: Option<usize>,
    /// A holder whose responses are held back in the same way, so that it does not learn of a force-release.
    pub(super) responses_withheld_from: Option<Requester>,
    pub(super) copy_delay: Duration,
    /// The nodes that a load balancer's health check would exclude.
    pub(super) unready_nodes: Vec<u64>,
    /// By copy, a counter whose change breaks the copy's connections.
    resets: HashMap<usize, u64>,
}

impl Conditions {
    pub(super) fn heal(&mut self) {
        *self = Self { resets: std::mem::take(&mut self.resets), ..Self::default() };
    }

    pub(super) fn break_connections(&mut self, copy: usize) {
        *self.resets.entry(copy).or_default() += 1;
    }
}

/// By the source port and the destination port of a proxy's connection to a node, the process behind it.
pub(super) type RequesterByPorts = Arc<Mutex<HashMap<(u16, u16), Requester>>>;

#[derive(Debug, Default)]
pub(super) struct Network {
    pub(super) conditions: watch::Sender<Conditions>,
    pub(super) requesters: RequesterByPorts,
    listeners: JoinSet<()>,
}

/// Selects the address of one API.
type ApiAddress = fn(&mut NodeAddresses) -> &mut String;

/// The addresses that one copy uses.
pub(super) struct CopyAddresses {
    pub(super) nodes: Vec<NodeAddresses>,
    /// Leads to any ready node.
    pub(super) load_balancer: NodeAddresses,
}

impl Network {
    pub(super) fn add_copy(
        &mut self,
        copy: usize,
        processes: watch::Receiver<Option<ProcessTree>>,
        nodes: &[NodeAddresses],
        encryption: Option<&Encryption>,
    ) -> io::Result<CopyAddresses> {
        let apis: [(Protocol, ApiAddress); 3] = [
            (Protocol::Grpc, |node| &mut node.client),
            (Protocol::Http, |node| &mut node.http),
            (Protocol::Redis, |node| node.redis.get_or_insert_default()),
        ];
        let mut addresses = CopyAddresses { nodes: nodes.to_vec(), load_balancer: NodeAddresses::default() };
        let (mut routes, mut ports) = (Vec::new(), Vec::new());
        for (protocol, api) in apis {
            let mut all_nodes = Vec::new();
            for (id, node) in (1..).zip(&mut addresses.nodes) {
                let (listener, real) = (bind()?, parse(api(node))?);
                *api(node) = listener.local_addr()?.to_string();
                ports.push([real.port(), listener.local_addr()?.port()].map(|port| port.to_string().into_bytes()));
                routes.push((listener, protocol, vec![(id, real)]));
                all_nodes.push((id, real));
            }
            let listener = bind()?;
            *api(&mut addresses.load_balancer) = listener.local_addr()?.to_string();
            routes.push((listener, protocol, all_nodes));
        }
        let (requesters, encryption) = (self.requesters.clone(), encryption.cloned());
        let proxy = Arc::new(CopyProxy {
            copy,
            ports: PortMap(ports),
            processes,
            search_turn: tokio::sync::Mutex::default(),
            requesters,
            encryption,
        });
        for (listener, protocol, nodes) in routes {
            self.serve(listener, protocol, nodes, proxy.clone());
        }
        Ok(addresses)
    }

    fn serve(
        &mut self,
        listener: TcpListener,
        protocol: Protocol,
        nodes: Vec<(u64, SocketAddr)>,
        proxy: Arc<CopyProxy>,
    ) {
        let conditions = self.conditions.subscribe();
        self.listeners.spawn(async move {
            loop {
                let Ok((client, _)) = listener.accept().await else {
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                    continue;
                };
                let unready = conditions.borrow().unready_nodes.clone();
                let ready: Vec<_> = nodes.iter().filter(|(id, _)| !unready.contains(id)).collect();
                let (_, address) = **ready.choose(&mut rand::rng()).unwrap_or(&&nodes[0]);
                let link = Link { proxy: proxy.clone(), conditions: conditions.clone(), requester: None };
                tokio::spawn(link.run(client, protocol, address));
            }
        });
    }
}

fn bind() -> io::Result<TcpListener> {
    bind_five_digit_port()?.listen(BACKLOG)
}

fn parse(address: &str) -> io::Result<SocketAddr> {
    address.parse().map_err(io::Error::other)
}

/// What the connections of one copy share.
struct CopyProxy {
    copy: usize,
    ports: PortMap,
    processes: watch::Receiver<Option<ProcessTree>>,
    /// Held during the search for the process behind a connection.
    search_turn: tokio::sync::Mutex<()>,
    requesters: RequesterByPorts,
    encryption: Option<Encryption>,
}

impl CopyProxy {
    /// Records which process has opened `client`. Call this before its first request reaches the node.
    async fn identify(&self, client: &TcpStream, node: &TcpStream) -> io::Result<Requester> {
        let requester = Requester { copy: self.copy, process: self.find_process(client).await? };
        let ports = (node.local_addr()?.port(), node.peer_addr()?.port());
        self.requesters.lock().unwrap_or_else(PoisonError::into_inner).insert(ports, requester);
        Ok(requester)
    }

    /// Searches take turns, and skip a connection that its client has closed, which no longer has a process. A half-closed
    /// connection looks the same, so a fault for its holder hits the whole copy.
    ///
    /// Otherwise a moment of overload would never end: a client whose search is slow gives up and connects again, and each
    /// search that it leaves running slows down the next one.
    async fn find_process(&self, client: &TcpStream) -> io::Result<Option<os::Process>> {
        let (source, destination) = (client.peer_addr()?.port(), client.local_addr()?.port());
        let _turn = self.search_turn.lock().await;
        if client.ready(Interest::READABLE).now_or_never().transpose()?.is_some_and(tokio::io::Ready::is_read_closed) {
            return Ok(None);
        }
        let tree = *self.processes.borrow();
        let find =
            move || os::connection_owner(source, destination, || tree.map(ProcessTree::list).unwrap_or_default());
        Ok(tokio::task::spawn_blocking(find).await?)
    }
}

/// One connection through a proxy.
struct Link {
    proxy: Arc<CopyProxy>,
    conditions: watch::Receiver<Conditions>,
    requester: Option<Requester>,
}

impl Link {
    /// Any error closes both sides.
    async fn run(mut self, client: TcpStream, protocol: Protocol, address: SocketAddr) -> io::Result<()> {
        if self.is_cut(&self.conditions.borrow()) {
            // A connection cannot be established across a partition, so nothing that was sent on it may arrive.
            self.wait_until(|conditions| !self.is_cut(conditions)).await;
            return Ok(());
        }
        let node = TcpStream::connect(address).await?;
        self.requester = Some(self.proxy.identify(&client, &node).await?);
        client.set_nodelay(true).and(node.set_nodelay(true))?;
        let streams: [Box<dyn ByteStream>; 2] = match &self.proxy.encryption {
            Some(encryption) => Box::pin(encryption.intercept(protocol, client, node)).await?,
            None => [Box::new(client), Box::new(node)],
        };
        let resets = |conditions: &Conditions| conditions.resets.get(&self.proxy.copy).copied();
        let resets_at_start = resets(&self.conditions.borrow());
        let [(from_client, to_client), (from_node, to_node)] = streams.map(tokio::io::split);
        let requests = relay(from_client, to_node, |chunk| self.hold(chunk, false));
        let responses = relay(from_node, to_client, |chunk| self.hold(chunk, true));
        tokio::select! {
            biased;
            () = self.wait_until(|conditions| resets(conditions) != resets_at_start) => Ok(()),
            result = async { tokio::try_join!(requests, responses) } => result.map(drop),
        }
    }

    async fn hold(&self, mut chunk: Chunk, is_response: bool) -> io::Result<Chunk> {
        let delay = chunk.remaining(self.conditions.borrow().copy_delay);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let is_withheld = |conditions: &Conditions| {
            is_response
                && conditions
                    .responses_withheld_from
                    .zip(self.requester)
                    .is_some_and(|(holder, it)| holder.includes(it))
        };
        self.wait_until(|conditions| !self.is_cut(conditions) && !is_withheld(conditions)).await;
        if is_response {
            self.proxy.ports.rewrite(&mut chunk.bytes);
        }
        Ok(chunk)
    }

    fn is_cut(&self, conditions: &Conditions) -> bool {
        conditions.isolated_copy == Some(self.proxy.copy)
    }

    async fn wait_until(&self, condition: impl FnMut(&Conditions) -> bool) {
        // This fails only once the run is over.
        let _ = self.conditions.clone().wait_for(condition).await;
    }
}

/// Pairs of a node's port and the copy's port for it, in decimal. Discovery and Sentinel report the nodes' addresses,
/// which would lead a copy around its proxies. All ports have five digits, so a replacement changes no length in gRPC or
/// Redis frames.
#[derive(Debug)]
struct PortMap(Vec<[Vec<u8>; 2]>);

impl PortMap {
    fn rewrite(&self, chunk: &mut [u8]) {
        for start in 1..chunk.len() {
            if !matches!(chunk[start - 1], b':' | b' ' | b'\n') || !chunk[start].is_ascii_digit() {
                continue;
            }
            let (before, rest) = chunk.split_at_mut(start);
            if let Some([_, proxy]) = self.0.iter().find(|[real, _]| rest.starts_with(real))
                && PORT_PREFIXES.iter().any(|prefix| before.ends_with(prefix))
            {
                rest[..proxy.len()].copy_from_slice(proxy);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use rustix::process::Pid;

    use super::*;

    #[tokio::test]
    async fn closed_connection_is_not_searched_for() {
        // The only process below the shell counts as the owner of every connection that is searched for.
        let mut shell = Command::new("sh").args(["-c", "cat; true"]).stdin(Stdio::piped()).spawn().unwrap();
        let tree = ProcessTree { reaper: Pid::from_child(&shell), group: Pid::from_child(&shell) };
        let proxy = CopyProxy {
            copy: 0,
            ports: PortMap(Vec::new()),
            processes: watch::channel(Some(tree)).1,
            search_turn: tokio::sync::Mutex::default(),
            requesters: RequesterByPorts::default(),
            encryption: None,
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let found = async { while proxy.find_process(&accepted).await.unwrap().is_none() {} };
        tokio::time::timeout(Duration::from_secs(60), found).await.expect("an open connection has a process");

        drop(client);
        let skipped = async { while proxy.find_process(&accepted).await.unwrap().is_some() {} };
        tokio::time::timeout(Duration::from_secs(60), skipped).await.expect("a closed connection is skipped");
        shell.wait().unwrap();
    }

    #[test]
    fn only_ports_within_addresses_are_rewritten() {
        let ports = PortMap(vec![[b"40001".into(), b"50002".into()]]);
        for (text, is_address) in [
            ("\x0f127.0.0.1:40001", true),
            ("mymaster 127.0.0.1 40001 127.0.0.1 40001", true),
            ("$9\r\n127.0.0.1\r\n$5\r\n40001\r\n", true),
            ("$4\r\nport\r\n$5\r\n40001\r\n", true),
            ("$5\r\n40001\r\n", false),
            (":40001\r\n", false),
        ] {
            let mut chunk = text.as_bytes().to_vec();
            ports.rewrite(&mut chunk);
            let expected = if is_address { text.replace("40001", "50002") } else { text.to_owned() };
            assert_eq!(String::from_utf8(chunk).unwrap(), expected);
        }
    }
}
