package hold

// The exit statuses that a release reports, for the lock's history. They are JSON numbers, so that the zero value is not a success.
const (
	ExitUnknown = ""
	ExitSuccess = "0"
	ExitFailed  = "1"
	exitLost    = "76" // the exit code of `leasehold lock` after a loss
)

// BeginWork declares that the release reports the outcome of a callback. A loss before EndWork is such an outcome.
func (h *Hold) BeginWork() {
	h.mu.Lock()
	defer h.unlock()
	if h.isWorking = true; h.loss != nil {
		h.machine.exitStatus = exitLost
	}
}

// EndWork sets the exit status for the release, unless the locks are already lost. A later loss does not change it.
func (h *Hold) EndWork(exitStatus string) {
	h.mu.Lock()
	defer h.unlock()
	now := h.client.now()
	if h.checkLoss(now) {
		h.step(now)
	} else {
		h.machine.exitStatus = exitStatus
	}
	h.isWorking = false
}
