//! Network faults.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use rand::rngs::StdRng;

use super::super::fault::NemesisFault;
use super::super::net::{DnsServerMode, Host, PacketFault};
use super::super::testbed::Testbed;

/// Range of the packet loss rate, per thousand packets.
const LOSS_PER_MILLE: RangeInclusive<u32> = 20..=400;
/// Range of how many packets per thousand trigger a TCP reset. The rate is low because a connection carries thousands
/// of packets.
const RESETS_PER_MILLE: RangeInclusive<u32> = 5..=30;
/// Range of how many packets per thousand are diverted to a slow queue, so that later packets overtake them.
const REORDER_PER_MILLE: RangeInclusive<u32> = 30..=300;
const REORDER_QUEUE_KBIT: RangeInclusive<u32> = 64..=256;
/// Range of the DNS response delay.
const DNS_DELAY_MS: RangeInclusive<u64> = 150..=5_000;
/// Range of a slow link's bandwidth, in kbit/s.
const SLOW_LINK_KBIT: RangeInclusive<u32> = 64..=512;

pub(super) fn inject(
    testbed: &mut Testbed,
    fault: NemesisFault,
    host: Host,
    random: &mut StdRng,
    notes: &mut Vec<String>,
) -> Result<()> {
    let others = testbed.network.other_hosts(host);
    let peers: Vec<Host> = others.iter().copied().filter(|other| matches!(other, Host::Node(_))).collect();
    let inbound = |from: &[Host]| from.iter().map(|from| (*from, host)).collect::<Vec<_>>();
    let outbound = |to: &[Host]| to.iter().map(|to| (host, *to)).collect::<Vec<_>>();
    let bidirectional = |other: &[Host]| [inbound(other), outbound(other)].concat();
    let network = &mut testbed.network;
    match fault {
        NemesisFault::CutFromPeers => network.add_packet_fault(&bidirectional(&peers), PacketFault::Drop),
        NemesisFault::Isolated => network.add_packet_fault(&bidirectional(&others), PacketFault::Drop),
        NemesisFault::OneWayIn => network.add_packet_fault(&inbound(&peers), PacketFault::Drop),
        NemesisFault::OneWayOut => network.add_packet_fault(&outbound(&peers), PacketFault::Drop),
        NemesisFault::Bridge => {
            let other = peers[random.random_range(0..peers.len())];
            notes.push(format!("between {host} and {other}"));
            network.add_packet_fault(&bidirectional(&[other]), PacketFault::Drop)
        }
        NemesisFault::OneNodeOnly => {
            let reachable = peers[random.random_range(0..peers.len())];
            notes.push(format!("reaches {reachable} only"));
            let cut: Vec<Host> = peers.into_iter().filter(|peer| *peer != reachable).collect();
            network.add_packet_fault(&bidirectional(&cut), PacketFault::Drop)
        }
        NemesisFault::Loss => {
            let per_mille = random.random_range(LOSS_PER_MILLE);
            notes.push(format!("{per_mille} of 1000 packets"));
            network.add_packet_fault(&bidirectional(&others), PacketFault::Loss(per_mille))
        }
        NemesisFault::Resets => {
            let per_mille = random.random_range(RESETS_PER_MILLE);
            notes.push(format!("at {per_mille} of 1000 packets"));
            network.add_packet_fault(&bidirectional(&others), PacketFault::Reset(per_mille))
        }
        NemesisFault::Duplicates => network.add_packet_fault(&bidirectional(&others), PacketFault::Duplicate),
        NemesisFault::Reorder => {
            let per_mille = random.random_range(REORDER_PER_MILLE);
            let kbit = random.random_range(REORDER_QUEUE_KBIT);
            notes.push(format!("{per_mille} of 1000 packets are late, at {kbit} kbit/s"));
            network.reorder_packets(host, per_mille, kbit)
        }
        NemesisFault::SlowLink => {
            let kbit = random.random_range(SLOW_LINK_KBIT);
            notes.push(format!("{kbit} kbit/s"));
            network.limit_bandwidth(host, kbit)
        }
        NemesisFault::SlowNames => {
            let behavior = match random.random_range(0..4) {
                0 => DnsServerMode::ServFail,
                1 => DnsServerMode::NoResponse,
                _ => DnsServerMode::RespondAfter(Duration::from_millis(random.random_range(DNS_DELAY_MS))),
            };
            notes.push(format!("{behavior:?}"));
            network.set_dns_mode(host, behavior);
            Ok(())
        }
        _ => Ok(()),
    }
}
