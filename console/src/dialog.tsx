import { admin, reader, Refusal } from "./api.js";
import { useLayoutEffect, useRef, useState } from "./hooks.js";
import { h, type ComponentChildren } from "./preact.js";

interface Asking {
  title: ComponentChildren;
  /** What will happen. */
  children: ComponentChildren;
  /** The command that does the same. */
  command: (reason: string) => ComponentChildren;
  /** On the button that does it. */
  label: string;
  /** The reason is told to this one. None: no reason is asked for. */
  toldTo?: ComponentChildren;
  run: (credential: string, reason: string) => Promise<void>;
  onEnd: () => void;
}

/** Asks before something is taken from somebody, and for what gives the right to do so. */
export function Dialog({ title, children, command, label, toldTo, run, onEnd }: Asking) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [reason, setReason] = useState("");
  const [secret, setSecret] = useState("");
  const [isAsked, setAsked] = useState(!admin.value && !reader.value);
  const [error, setError] = useState("");
  const [isBusy, setBusy] = useState(false);
  useLayoutEffect(() => dialog.current!.showModal(), []);
  useLayoutEffect(() => {
    // The one that was given was not enough.
    if (isAsked && (reason || !toldTo)) dialog.current!.querySelector<HTMLElement>("[name=secret]")!.focus();
  }, [isAsked]);
  const submit = async (event: Event) => {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    setError("");
    const credential = secret.trim() || admin.value || reader.value;
    try {
      await run(credential, reason.trim());
      if (secret) admin.keep(credential);
      // It may show more than the token that was enough to read.
      if (secret && reader.value) reader.keep(credential);
      dialog.current?.close();
    } catch (error) {
      const isRefused = error instanceof Refusal;
      if (isRefused && [401, 403].includes(error.status)) setAsked(true);
      setError(isRefused ? error.message : "No response: the request may have taken effect. Retrying is safe.");
    }
    setBusy(false);
  };
  const isInClear = location.protocol === "http:" && !/^(localhost|127\..*|\[::1\])$/.test(location.hostname);
  return (
    <dialog ref={dialog} onClose={onEnd} aria-labelledby="asked">
      <form onSubmit={submit}>
        <h2 id="asked">{title}</h2>
        {children}
        {toldTo && (
          <label>
            <span>Reason (logged, and shown to {toldTo})</span>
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
        {isAsked && (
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
        {isAsked && isInClear && <p class="warn">This connection is not encrypted: anyone on the network path can read what you enter.</p>}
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
