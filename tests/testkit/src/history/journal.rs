//! A history that survives a killed process. Every request and response is written to a file before it has any effect.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::Path;
use std::sync::Arc;

use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use parking_lot::Mutex;
use prost::Message;

use super::{Record, RecordSink};
use crate::clock::Moment;
use crate::workload::WireRecorder;

const FRAME_REQUEST: u8 = 1;
const FRAME_RESPONSE: u8 = 2;
const FRAME_RECORD: u8 = 3;
const FRAME_ABANDONED: u8 = 4;
const FRAME_ANNOUNCED: u8 = 5;
/// Size of a frame header: kind, worker, sequence number and timestamp.
const HEADER_BYTES: usize = 1 + 4 + 8 + 8;
/// Maximum size of a frame body. A frame with a larger length field is corrupt.
const FRAME_BYTES_MAX: usize = 16 << 20;

/// An append-only history file. Cheap to clone. A failed write panics, because an incomplete history is useless.
#[derive(Debug, Clone)]
pub struct Journal(Arc<Mutex<File>>);

impl Journal {
    /// Creates the file, which must not exist yet.
    pub fn create(path: &Path) -> io::Result<Self> {
        Ok(Self(Arc::new(Mutex::new(File::options().create_new(true).append(true).open(path)?))))
    }

    /// Records an operation that is about to be sent and returns its sequence number. `sequence` is called under the
    /// lock, so that the file is in sequence order.
    pub fn record_request(&self, worker: u32, sequence: impl FnOnce() -> u64, operation: &Operation) -> u64 {
        let operation = v1::Operation { id: 0, timeout_ms: 0, operation: Some(operation.clone()) };
        let body = operation.encode_to_vec();
        let mut file = self.0.lock();
        let sequence = sequence();
        append_frame(&mut file, FRAME_REQUEST, worker, sequence, Moment::now(), &body);
        sequence
    }

    /// Records the response to an operation.
    pub fn record_response(&self, worker: u32, sequence: u64, answer: &Answer) {
        let now = Moment::now();
        let body = v1::Answer { id: 0, answer: Some(answer.clone()) }.encode_to_vec();
        append_frame(&mut self.0.lock(), FRAME_RESPONSE, worker, sequence, now, &body);
    }

    /// Records that the client stopped waiting for a response.
    pub fn record_abandoned(&self, worker: u32, sequence: u64) {
        let now = Moment::now();
        append_frame(&mut self.0.lock(), FRAME_ABANDONED, worker, sequence, now, &[]);
    }

    /// Reads a journal. Calls without a response have an unknown outcome. A torn last frame is ignored.
    pub fn read(path: &Path) -> io::Result<Vec<Record>> {
        let mut reader = BufReader::new(File::open(path)?);
        let (mut recorders, mut records) = (BTreeMap::<u32, WireRecorder>::new(), Vec::new());
        let mut unanswered = BTreeMap::new();
        while let Some(frame) = JournalFrame::read(&mut reader)? {
            let JournalFrame { kind, worker, sequence, timestamp, body } = frame;
            let recorder = recorders.entry(worker).or_insert_with(|| WireRecorder::new(worker));
            let decode_error = |error| io::Error::other(format!("{}: {error}", path.display()));
            match kind {
                FRAME_REQUEST => {
                    if let Some(operation) = v1::Operation::decode(&*body).map_err(decode_error)?.operation {
                        recorder.record_request(timestamp, operation);
                    }
                }
                FRAME_RESPONSE => {
                    if let Some(answer) = v1::Answer::decode(&*body).map_err(decode_error)?.answer {
                        recorder.record_response(sequence, timestamp, answer);
                    }
                }
                FRAME_ABANDONED => recorder.record_abandoned(sequence, timestamp),
                _ => {
                    let record: Record = serde_json::from_slice(&body)?;
                    let call = (worker, record.first_sent_at);
                    if kind == FRAME_ANNOUNCED {
                        unanswered.insert(call, record);
                    } else {
                        unanswered.remove(&call);
                        records.push(record);
                    }
                }
            }
        }
        records.extend(unanswered.into_values());
        records.extend(recorders.values().flat_map(WireRecorder::records));
        Ok(records)
    }

    fn append_record(&self, kind: u8, record: &Record) {
        let body = serde_json::to_vec(record).expect("a record serializes");
        append_frame(&mut self.0.lock(), kind, record.worker, 0, Moment::now(), &body);
    }
}

impl RecordSink for Journal {
    fn push(&self, record: Record) {
        self.append_record(FRAME_RECORD, &record);
    }

    fn announce(&self, unanswered: &Record) {
        self.append_record(FRAME_ANNOUNCED, unanswered);
    }
}

fn append_frame(file: &mut File, kind: u8, worker: u32, sequence: u64, timestamp: Moment, body: &[u8]) {
    let length = u32::try_from(body.len()).expect("the frame length fits in u32");
    let mut frame = Vec::with_capacity(4 + HEADER_BYTES + body.len());
    frame.extend_from_slice(&length.to_le_bytes());
    frame.push(kind);
    frame.extend_from_slice(&worker.to_le_bytes());
    frame.extend_from_slice(&sequence.to_le_bytes());
    frame.extend_from_slice(&timestamp.0.to_le_bytes());
    frame.extend_from_slice(body);
    file.write_all(&frame).expect("the history is writable");
}

struct JournalFrame {
    kind: u8,
    worker: u32,
    sequence: u64,
    timestamp: Moment,
    body: Vec<u8>,
}

impl JournalFrame {
    /// Returns `None` at the end of the file or if the last frame is torn.
    fn read(reader: &mut impl Read) -> io::Result<Option<Self>> {
        let mut header = [0; 4 + HEADER_BYTES];
        if !read_exact_or_eof(reader, &mut header)? {
            return Ok(None);
        }
        let u64_at = |at: usize| u64::from_le_bytes(header[at..at + 8].try_into().expect("eight bytes"));
        let u32_at = |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().expect("four bytes"));
        let length = u32_at(0) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(io::Error::other(format!("a frame of {length} bytes")));
        }
        let mut body = vec![0; length];
        if !read_exact_or_eof(reader, &mut body)? {
            return Ok(None);
        }
        Ok(Some(Self { kind: header[4], worker: u32_at(5), sequence: u64_at(9), timestamp: Moment(u64_at(17)), body }))
    }
}

/// Returns false if the input ends before the buffer is full.
fn read_exact_or_eof(reader: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match reader.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Api, Call, Response};

    fn sample_operation(name: &str) -> Operation {
        Operation::Get(v1::GetRequest { name: name.into(), ..Default::default() })
    }

    #[test]
    fn torn_journal_keeps_complete_frames() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let journal = Journal::create(&path).unwrap();
        assert_eq!(journal.record_request(4, || 0, &sample_operation("a")), 0);
        let lock = v1::LockInfo { revision: 7, ..Default::default() };
        journal.record_response(4, 0, &Answer::Get(v1::GetResponse { lock: Some(lock) }));
        journal.record_request(4, || 1, &sample_operation("b"));
        journal.record_request(4, || 2, &sample_operation("c"));
        let length = std::fs::metadata(&path).unwrap().len();
        File::options().write(true).open(&path).unwrap().set_len(length - 1).unwrap();
        let records = Journal::read(&path).unwrap();
        assert_eq!(records.len(), 2, "the last send was torn: {records:?}");
        assert!(records.iter().all(|record| record.worker == 4 && record.call == Call::Get));
        assert!(matches!(records[0].response, Response::Read { revision: 7, .. }));
        assert_eq!((&records[1].response, records[1].completed_at), (&Response::Unknown, None));
    }

    #[test]
    fn announced_call_is_read_back_unless_its_outcome_was_pushed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let journal = Journal::create(&path).unwrap();
        let unanswered = |sent| Record {
            worker: 1,
            api: Api::Hold,
            lock: "default/a".into(),
            invoked_at: Moment(sent),
            first_sent_at: Some(Moment(sent)),
            completed_at: None,
            call: Call::Release(crate::history::Release { token: 9 }),
            response: Response::Unknown,
        };
        let answered = Record { completed_at: Some(Moment(7)), response: Response::Released(true), ..unanswered(5) };
        journal.announce(&unanswered(5));
        journal.announce(&unanswered(6));
        journal.push(answered.clone());
        assert_eq!(Journal::read(&path).unwrap(), [answered, unanswered(6)]);
    }
}
