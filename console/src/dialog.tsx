import { adminCredential, readCredential, ApiError } from "./api.js";
import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { h, type ComponentChildren } from "./preact.js";

interface DialogProps {
  title: ComponentChildren;
  /** What will happen. */
  children: ComponentChildren;
  /** The command that does the same. */
  command: (reason: string) => ComponentChildren;
  /** On the button that does it. */
  label: string;
  /** The reason is told to this one. None: no reason is asked for. */
  reasonRecipient?: ComponentChildren;
  run: (credential: string, reason: string) => Promise<void>;
  onClose: () => void;
}

/** Asks before something is taken from somebody, and for what gives the right to do so. */
export function Dialog({ title, children, command, label, reasonRecipient, run, onClose }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [reason, setReason] = useState("");
  const [secret, setSecret] = useState("");
  const [needsSecret, setNeedsSecret] = useState(!adminCredential.value && !readCredential.value);
  const [error, setError] = useState("");
  const [isBusy, setBusy] = useState(false);
  useLayoutEffect(() => dialog.current!.showModal(), []);
  useLayoutEffect(() => {
    // The one that was given was not enough.
    if (needsSecret && (reason || !reasonRecipient)) dialog.current!.querySelector<HTMLElement>("[name=secret]")!.focus();
  }, [needsSecret]);
  const submit = async (event: Event) => {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    setError("");
    const credential = secret.trim() || adminCredential.value || readCredential.value;
    try {
      await run(credential, reason.trim());
      if (secret) adminCredential.save(credential);
      // It may show more than the token that was enough to read.
      if (secret && readCredential.value) readCredential.save(credential);
      dialog.current?.close();
    } catch (error) {
      const isApiError = error instanceof ApiError;
      if (isApiError && [401, 403].includes(error.status)) setNeedsSecret(true);
      setError(isApiError ? error.message : "No response: the request may have taken effect. Retrying is safe.");
    }
    setBusy(false);
  };
  const isUnencrypted = location.protocol === "http:" && !/^(localhost|127\..*|\[::1\])$/.test(location.hostname);
  return (
    <dialog ref={dialog} onClose={onClose} aria-labelledby="asked">
      <form onSubmit={submit}>
        <h2 id="asked">{title}</h2>
        {children}
        {reasonRecipient && (
          <label>
            <span>Reason (logged, and shown to {reasonRecipient})</span>
            <input
              name="reason"
              required
              autofocus
              pattern=".*\S.*"
              maxLength={500}
              autocomplete="off"
              value={reason}
              onInput={(e) => setReason(e.currentTarget.value)}
            />
          </label>
        )}
        {needsSecret && (
          <label>
            <span>Admin token or console password (kept until you close this tab)</span>
            <input
              name="secret"
              type="password"
              required
              autocomplete="off"
              value={secret}
              onInput={(e) => setSecret(e.currentTarget.value)}
            />
          </label>
        )}
        {needsSecret && isUnencrypted && (
          <p class="warn">This connection is not encrypted: anyone on the network path can read what you enter.</p>
        )}
        {command(reason.trim())}
        <p class="bad" role="alert">
          {error}
        </p>
        <footer>
          <button type="button" onClick={() => dialog.current!.close()}>
            Cancel
          </button>
          <button class="act" disabled={isBusy}>
            {label}
          </button>
        </footer>
      </form>
    </dialog>
  );
}
