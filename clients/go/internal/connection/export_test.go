package connection

// WriteDelays returns the number of write delays on the current socket.
func (t *Transport) WriteDelays() int32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.pool.Current().socket; s != nil {
		return s.writeDelays.Load()
	}
	return 0
}
