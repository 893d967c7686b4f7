package leasehold

import (
	"bufio"
	"crypto/rand"
	"io"
	"runtime"
	"sync"
	"sync/atomic"
)

// This much fits into the empty send buffer of any system.
const directWriteBytesMax = 4 << 10

// writer is the sending half of a socket. A sequential caller writes by itself, which saves a goroutine switch per request.
//
// Otherwise the writer's goroutine sends all queued calls in one message, because they then share a log entry, which costs the
// cluster far more than a request does. Callers that a response has woken are likely to send again, so it lets them run first.
type writer struct {
	hasWork     *sync.Cond
	queue       []*call
	pong        []byte
	hasRenewal  bool         // in the queue; renewals are never delayed
	writeDelays atomic.Int32 // woken callers that have not run yet, plus one while responses are dispatched

	lastSent      int64 // the highest number written
	lastConfirmed int64 // the highest number with a response; the node has read everything up to it
	wokenCount    int   // callers that responses have woken since the last write

	isWriting  bool // grants the use of the following fields without the mutex
	out        io.Writer
	maskSource io.Reader
	buffer     []byte
}

func (s *socket) onPing(payload []byte) {
	s.transport.mu.Lock()
	defer s.transport.mu.Unlock()
	s.pong = controlFrame(opPong, payload, rand.Reader)
	s.hasWork.Signal()
}

func (s *socket) delayWrites() { s.writeDelays.Add(1) }

func (s *socket) allowWrites() {
	if s.writeDelays.Add(-1) == 0 {
		s.transport.mu.Lock()
		defer s.transport.mu.Unlock()
		s.notifyWriter()
	}
}

func (s *socket) writeLoop() {
	s.transport.mu.Lock()
	defer s.transport.mu.Unlock()
	for s.phase == phaseOpen {
		if !s.shouldFlush() {
			s.hasWork.Wait()
			continue
		}
		if len(s.queue) < s.wokenCount && !s.hasRenewal { // the last callers have only just resumed
			s.transport.mu.Unlock()
			runtime.Gosched()
			s.transport.mu.Lock()
		}
		if s.shouldFlush() {
			s.flush()
		}
	}
}

// The following need transport.mu.

func (s *socket) startWriter(out io.Writer) {
	s.out, s.maskSource, s.buffer = out, bufio.NewReaderSize(rand.Reader, 256), make([]byte, frameHeaderMax)
	go s.writeLoop()
}

func (s *socket) shouldFlush() bool {
	return !s.isWriting && (s.pong != nil || len(s.queue) > 0 && (s.hasRenewal || s.writeDelays.Load() == 0))
}

// notify wakes the writer's goroutine if it has work.
func (s *socket) notifyWriter() {
	if s.shouldFlush() {
		s.hasWork.Signal()
	}
}

// isSequential reports whether the caller should flush: no other caller is about to add to the message, and the write cannot block,
// because the node has read all earlier requests.
func (s *socket) canWriteDirectly() bool {
	if s.phase != phaseOpen || s.isWriting || s.wokenCount > 1 || s.lastConfirmed < s.lastSent {
		return false
	}
	size := 0
	for _, c := range s.queue {
		if size += c.sizeBound(); size > directWriteBytesMax {
			return false
		}
	}
	return true
}

// flush writes one message, with the mutex unlocked meanwhile. It ignores errors: the reader gets them too, and first receives
// any remaining responses and the close code.
func (s *socket) flush() {
	b, taken, separator := s.buffer[:frameHeaderMax], 0, byte('[')
	for ; taken < len(s.queue) && len(b) < batchBytesMax; taken++ {
		if c := s.queue[taken]; !c.isCancelled {
			b, separator, s.lastSent = appendCall(append(b, separator), c.n, c.request), ',', c.n
		}
	}
	rest := copy(s.queue, s.queue[taken:])
	clear(s.queue[rest:])
	pong := s.pong
	s.queue, s.pong, s.wokenCount, s.isWriting = s.queue[:rest], nil, 0, true
	s.hasRenewal = s.hasRenewal && rest > 0

	s.transport.mu.Unlock()
	if pong != nil {
		_, _ = s.out.Write(pong)
	}
	if len(b) > frameHeaderMax {
		s.buffer = append(b, ']')
		_, _ = s.out.Write(encodeFrame(s.buffer, opText, s.maskSource))
	}
	s.transport.mu.Lock()

	s.isWriting = false
	s.notifyWriter()
}
