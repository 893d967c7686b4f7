import { readCredential, ApiError, type ConsoleStatus } from "./api.js";
import { ClusterContext } from "./card.js";
import { useContext, useLayoutEffect, useRef, useState } from "./hooks.js";
import { Fragment, h, type ComponentChildren } from "./preact.js";

const ADMIN_REQUIRED_MESSAGE = "Enter an admin token or, if the cluster does not require tokens, this node's console-password.";
const TOKEN_REQUIRED_MESSAGE = "Enter an access token or, if the cluster does not require tokens, this node's console-password.";
const REASON_BYTES_MAX = 512;

/** Returns whether the node would reject every credential for an admin's action. */
const lacksCredentials = (status: ConsoleStatus) => !status.has_admin_token && (status.requires_tokens || !status.has_password);

function MissingCredentialsNotice({ requiresTokens }: { requiresTokens: boolean }) {
  const grant = <code>leasehold access grant NAME --role admin</code>;
  return (
    <p class="setup">
      {requiresTokens ? (
        <>This requires an admin token, and the cluster has none. Create one with {grant}.</>
      ) : (
        <>
          This node has no console password. To set one, put it in a file, add <code>console-password-file = "FILE"</code> to the node's
          config file, and restart the node.
        </>
      )}{" "}
      Until then, use the command line.
    </p>
  );
}

interface DialogProps<T> {
  title: ComponentChildren;
  /** A description of the consequences. */
  children: ComponentChildren;
  /** Renders the equivalent CLI command. */
  command?: (reason: string) => ComponentChildren;
  /** The label of the confirm button. */
  label: string;
  /** Always prompts for a token, which the caller keeps. */
  isSignIn?: boolean;
  /** The label of the button that closes the dialog, by default "Cancel". */
  dismissLabel?: string;
  /** Whether a token with the role `use` can be enough. The status does not report whether one exists. */
  acceptsUseRole?: boolean;
  /** The owner who will see the reason. If omitted, the dialog has no reason field. */
  reasonRecipient?: ComponentChildren;
  run: (credential: string, reason: string) => Promise<T>;
  /** Called with the result of `run` once the dialog has closed, because the page cannot take the focus before. */
  onDone: (result: T) => void;
  onClose: () => void;
}

/** A confirmation dialog for a destructive action. Prompts for a credential if needed. */
export function Dialog<T>(props: DialogProps<T>) {
  const { title, children, command, label, dismissLabel = "Cancel", isSignIn, acceptsUseRole, reasonRecipient, run, onDone, onClose } = props;
  const status = useContext(ClusterContext)?.console;
  const isImpossible = !!status && lacksCredentials(status) && !acceptsUseRole;
  const dialog = useRef<HTMLDialogElement>(null);
  const [reason, setReason] = useState("");
  const [secret, setSecret] = useState("");
  const [needsSecret, setNeedsSecret] = useState(isSignIn || !readCredential.value);
  const [error, setError] = useState("");
  const [isBusy, setBusy] = useState(false);
  useLayoutEffect(() => dialog.current!.showModal(), []);
  useLayoutEffect(() => {
    // Focus the credential field when it appears, unless the reason is still missing.
    if (needsSecret && (reason || !reasonRecipient)) dialog.current!.querySelector<HTMLElement>("[name=secret]")?.focus();
  }, [needsSecret]);
  const editReason = (input: HTMLInputElement) => {
    const bytes = new TextEncoder().encode(input.value.trim()).length;
    input.setCustomValidity(bytes > REASON_BYTES_MAX ? `The reason has ${bytes} bytes, but the limit is ${REASON_BYTES_MAX}.` : "");
    setReason(input.value);
  };
  const submit = async (event: Event) => {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    setError("");
    const credential = secret.trim() || readCredential.value;
    try {
      const result = await run(credential, reason.trim());
      dialog.current?.close();
      onDone(result);
    } catch (error) {
      const isApiError = error instanceof ApiError;
      if (isApiError && [401, 403].includes(error.status)) setNeedsSecret(true);
      if (!isApiError) setError("No response: the request may have taken effect. Check that before you retry.");
      else if (error.reason === "TOKEN_NEEDED") setError(acceptsUseRole ? TOKEN_REQUIRED_MESSAGE : ADMIN_REQUIRED_MESSAGE);
      else setError(error.message);
    }
    setBusy(false);
  };
  const tokenLabel = acceptsUseRole ? "Access token" : "Admin token";
  const isUnencrypted = location.protocol === "http:" && !/^(localhost|127\..*|\[::1\])$/.test(location.hostname);
  return (
    // A request that was sent cannot be cancelled, so the dialog stays open until it has a result.
    <dialog ref={dialog} closedby={isBusy ? "none" : undefined} onCancel={(e) => isBusy && e.preventDefault()} onClose={onClose} aria-labelledby="asked">
      <form onSubmit={submit}>
        <h2 id="asked">{title}</h2>
        {children}
        {isImpossible && <MissingCredentialsNotice requiresTokens={status.requires_tokens} />}
        {acceptsUseRole && status && lacksCredentials(status) && !status.requires_tokens && (
          <p class="setup">This node has no console password. Enter an access token, or use the command line.</p>
        )}
        {!isImpossible && reasonRecipient && (
          <label>
            <span>Reason (logged, and shown to {reasonRecipient})</span>
            <input
              name="reason"
              required
              autofocus
              pattern=".*\S.*"
              autocomplete="off"
              value={reason}
              onInput={(e) => editReason(e.currentTarget)}
            />
          </label>
        )}
        {!isImpossible && needsSecret && (
          <label>
            <span>{isSignIn ? tokenLabel : `${tokenLabel} or console password (used for this action only)`}</span>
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
        {!isImpossible && needsSecret && isUnencrypted && (
          <p class="warn">This connection is not encrypted: anyone on the network path can read what you enter.</p>
        )}
        {command?.(reason.trim())}
        <p class="bad" role="alert">
          {error}
        </p>
        <footer>
          <button type="button" disabled={isBusy} onClick={() => dialog.current!.close()}>
            {dismissLabel}
          </button>
          {!isImpossible && (
            // A button that is really disabled loses the focus.
            <button class="act" aria-disabled={isBusy}>
              {label}
            </button>
          )}
        </footer>
      </form>
    </dialog>
  );
}
