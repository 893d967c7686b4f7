// This file and upgrade.go implement WebSocket. With github.com/coder/websocket 1.8.13, a lock cycle costs the client 11 to 22 % more CPU
// time, the most with a single caller. An installation would also need a module proxy, which install_test.go forbids.

package connection

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
)

// WebSocket opcodes, flags and close codes (RFC 6455), and size limits.
const (
	opContinuation, opText  = 0, 1
	opClose, opPing, opPong = 8, 9, 10

	finalBit, maskBit = 0x80, 0x80

	closeNormal, closeNoStatus, closeTokenRevoked = 1000, 1005, 1008

	frameHeaderMax    = 14
	controlPayloadMax = 125
	messageBytesMax   = 2 << 20
)

var errMalformed = errors.New("the WebSocket does not follow the Leasehold protocol")

// closeError is the status code of a close frame received from the node.
type closeError int

func (code closeError) Error() string {
	return fmt.Sprintf("the node closed the connection with code %d", int(code))
}

// frameReader reassembles WebSocket frames into messages.
type frameReader struct {
	in     *bufio.Reader
	onPing func(payload []byte)
	buffer []byte
}

// next returns the next text message. The slice is valid only until the following call.
func (r *frameReader) next() ([]byte, error) {
	r.buffer = r.buffer[:0]
	for expected := byte(opText); ; {
		flags, length, err := r.readHeader()
		if err != nil {
			return nil, err
		}
		opcode, isFinal, start := flags&^finalBit, flags&finalBit != 0, len(r.buffer)
		isControl := opcode >= opClose && opcode <= opPong && isFinal && length <= controlPayloadMax
		if !isControl && (opcode != expected || length > uint64(messageBytesMax-start)) {
			return nil, fmt.Errorf("%w: unexpected frame %#02x of %d bytes", errMalformed, flags, length)
		}
		r.buffer = slices.Grow(r.buffer, int(length))
		payload := r.buffer[start : start+int(length)]
		if _, err := io.ReadFull(r.in, payload); err != nil {
			return nil, err
		}
		switch {
		case opcode == opClose && length >= 2:
			return nil, closeError(binary.BigEndian.Uint16(payload))
		case opcode == opClose:
			return nil, closeError(closeNoStatus)
		case opcode == opPing:
			r.onPing(payload)
		case !isControl:
			r.buffer, expected = r.buffer[:start+len(payload)], opContinuation
			if isFinal {
				return r.buffer, nil
			}
		}
	}
}

func (r *frameReader) readHeader() (flags byte, length uint64, err error) {
	header, err := r.in.Peek(2)
	if err != nil {
		return 0, 0, err
	}
	if header[1]&maskBit != 0 {
		return 0, 0, fmt.Errorf("%w: a frame is masked", errMalformed)
	}
	flags, length = header[0], uint64(header[1])
	size := 2
	switch length {
	case 126:
		size, length = 4, 0
	case 127:
		size, length = 10, 0
	}
	if header, err = r.in.Peek(size); err != nil {
		return 0, 0, err
	}
	for _, b := range header[2:] {
		length = length<<8 | uint64(b)
	}
	_, err = r.in.Discard(size)
	return flags, length, err
}

// encodeFrame turns the payload in buffer[frameHeaderMax:] into a masked frame, in place. The header overwrites the bytes that precede
// the payload.
func encodeFrame(buffer []byte, opcode byte, random io.Reader) []byte {
	payload, mask := buffer[frameHeaderMax:], buffer[frameHeaderMax-4:frameHeaderMax]
	if _, err := io.ReadFull(random, mask); err != nil {
		panic(err) // not expected to fail: the same source has already supplied the hold's ID
	}
	var frame []byte
	switch length := len(payload); {
	case length <= controlPayloadMax:
		frame = buffer[8:]
		frame[1] = maskBit | byte(length)
	case length <= 0xffff:
		frame = buffer[6:]
		frame[1] = maskBit | 126
		binary.BigEndian.PutUint16(frame[2:], uint16(length))
	default:
		frame = buffer
		frame[1] = maskBit | 127
		binary.BigEndian.PutUint64(frame[2:], uint64(length))
	}
	frame[0] = finalBit | opcode

	mask64 := uint64(binary.LittleEndian.Uint32(mask)) * (1<<32 + 1)
	for ; len(payload) >= 8; payload = payload[8:] {
		binary.LittleEndian.PutUint64(payload, binary.LittleEndian.Uint64(payload)^mask64)
	}
	for i := range payload {
		payload[i] ^= mask[i%4]
	}
	return frame
}

func controlFrame(opcode byte, payload []byte, random io.Reader) []byte {
	return encodeFrame(append(make([]byte, frameHeaderMax), payload...), opcode, random)
}
