package connection

import (
	"bufio"
	"crypto/rand"
	"io"
	"runtime"
	"sync"
	"sync/atomic"

	"leasehold/internal/selection"
)

// A write of this size fits in an empty send buffer on any system, so it cannot block.
const directWriteBytesMax = 4 << 10

// writer is the sending half of a socket. A goroutine that sends one request at a time writes directly, which saves a goroutine switch
// per request.
//
// Otherwise the writer goroutine batches all queued calls into one message. The calls then share one log entry, which matters because an
// entry costs the cluster far more than a request. Goroutines just woken by a response are likely to send again, so the writer lets them
// run first.
type writer struct {
	hasWork     *sync.Cond
	queue       []*Call
	pong        []byte
	hasPing     bool
	hasRenewal  bool         // the queue contains a renewal, which must not be delayed
	writeDelays atomic.Int32 // woken goroutines that have not run yet, plus one during dispatch

	lastSent      int64 // highest call number written
	lastConfirmed int64 // highest call number with a response; the node has read all calls up to it
	wokenCount    int   // goroutines woken by responses since the last write

	isWriting  bool // the goroutine that sets this may use the fields below without the mutex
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

// DelayWrites holds back the writes of the call's socket until AllowWrites, because a goroutine that its response has woken is likely to
// send again. It returns false for a plain HTTP request.
func (c *Call) DelayWrites() bool {
	if c.socket != nil {
		c.socket.delayWrites()
	}
	return c.socket != nil
}

// AllowWrites must be called once after DelayWrites has returned true.
func (c *Call) AllowWrites() { c.socket.allowWrites() }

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
		if len(s.queue) < s.wokenCount && !s.hasRenewal { // some woken goroutines have not queued their next call yet
			s.transport.mu.Unlock()
			runtime.Gosched()
			s.transport.mu.Lock()
		}
		if s.shouldFlush() {
			s.flush()
		}
	}
}

// The methods below require Transport.mu to be held.

func (s *socket) startWriter(out io.Writer) {
	s.out, s.maskSource, s.buffer = out, bufio.NewReaderSize(rand.Reader, 256), make([]byte, frameHeaderMax)
	go s.writeLoop()
}

func (s *socket) shouldFlush() bool {
	return !s.isWriting && (s.pong != nil || s.hasPing || len(s.queue) > 0 && (s.hasRenewal || s.writeDelays.Load() == 0))
}

// notifyWriter wakes the writer goroutine if there is anything to flush.
func (s *socket) notifyWriter() {
	if s.shouldFlush() {
		s.hasWork.Signal()
	}
}

// canWriteDirectly reports whether the calling goroutine should flush the queue itself. This requires that no other goroutine is about to
// add a call, and that the write cannot block: it is small, and the node has read all earlier requests.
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

// flush writes one message, releasing the mutex during the write. It ignores write errors: the reader sees the failure too, after
// receiving any remaining responses and the close code.
func (s *socket) flush() {
	b, taken, separator := s.buffer[:frameHeaderMax], 0, byte('[')
	if s.hasPing {
		b, separator, s.hasPing = append(append(b, separator), pingCall...), ',', false
	}
	for ; taken < len(s.queue) && len(b) < selection.BatchBytesMax; taken++ {
		if c := s.queue[taken]; !c.isCancelled {
			b, separator, s.lastSent = appendCall(append(b, separator), c.callNumber, c.Request), ',', c.callNumber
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
