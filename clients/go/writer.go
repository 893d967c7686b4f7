package leasehold

import (
	"bufio"
	"crypto/rand"
	"io"
	"runtime"
	"sync"
)

const (
	// This much fits into the empty send buffer of any system.
	directWriteMax = 4 << 10
	yieldsMax      = 4
)

// writer is the sending half of a socket. Its goroutine sends all queued calls in one message. A sequential caller writes by itself,
// which saves a goroutine switch per request.
type writer struct {
	hasWork *sync.Cond
	queue   []*call
	pong    []byte

	sent      int64 // the highest number written
	confirmed int64 // the highest number with a response; the node has read everything up to it
	woken     int   // goroutines that responses have woken since the last write; each is likely to send a request soon

	isWriting bool // grants the use of the following fields without the mutex
	out       io.Writer
	masks     io.Reader
	buffer    []byte
}

func (s *socket) onPing(payload []byte) {
	s.transport.mu.Lock()
	defer s.transport.mu.Unlock()
	s.pong = controlFrame(opPong, payload, rand.Reader)
	s.hasWork.Signal()
}

func (s *socket) write() {
	s.transport.mu.Lock()
	defer s.transport.mu.Unlock()
	for s.phase == open {
		if s.isWriting || len(s.queue) == 0 && s.pong == nil {
			s.hasWork.Wait()
			continue
		}
		if s.gather(); !s.isWriting {
			s.flush()
		}
	}
}

// The following need transport.mu.

func (s *socket) startWriter(out io.Writer) {
	s.out, s.masks, s.buffer = out, bufio.NewReaderSize(rand.Reader, 256), make([]byte, frameHeaderMax)
	go s.write()
}

// isSequential reports whether the caller should flush: no other caller is about to add to the message, and the write cannot block,
// because the node has read all earlier requests.
func (s *socket) isSequential() bool {
	if s.phase != open || s.isWriting || s.woken > 1 || s.confirmed < s.sent {
		return false
	}
	size := 0
	for _, c := range s.queue {
		if size += c.size(); size > directWriteMax {
			return false
		}
	}
	return true
}

// gather lets woken goroutines queue their requests first. Requests in one message share a log entry, which costs the cluster far
// more than a request does.
func (s *socket) gather() {
	for yields := 0; yields < yieldsMax && len(s.queue) < s.woken; yields++ {
		s.transport.mu.Unlock()
		runtime.Gosched()
		s.transport.mu.Lock()
	}
}

// flush writes one message, with the mutex unlocked meanwhile. It ignores errors: the reader gets them too, and first receives
// any remaining responses and the close code.
func (s *socket) flush() {
	b, taken, separator := s.buffer[:frameHeaderMax], 0, byte('[')
	for ; taken < len(s.queue) && len(b) < batchBytesMax; taken++ {
		if c := s.queue[taken]; !c.isCancelled {
			b, separator, s.sent = appendCall(append(b, separator), c.n, c.request), ',', c.n
		}
	}
	rest := copy(s.queue, s.queue[taken:])
	clear(s.queue[rest:])
	pong := s.pong
	s.queue, s.pong, s.woken, s.isWriting = s.queue[:rest], nil, 0, true

	s.transport.mu.Unlock()
	if pong != nil {
		_, _ = s.out.Write(pong)
	}
	if len(b) > frameHeaderMax {
		s.buffer = append(b, ']')
		_, _ = s.out.Write(sealFrame(s.buffer, opText, s.masks))
	}
	s.transport.mu.Lock()

	s.isWriting = false
	if len(s.queue) > 0 || s.pong != nil {
		s.hasWork.Signal()
	}
}
