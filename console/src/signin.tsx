// Signing in and out. A tab has one identity, which only these components change.

import { call, readCredential, signInReason, type Cluster } from "./api.js";
import { Dialog } from "./dialog.js";
import { useState } from "./hooks.js";
import { h } from "./preact.js";
import { Text } from "./text.js";

/** Prompts for an access token when the cluster requires one. */
export function SignInForm({ reason }: { reason: string }) {
  const [token, setToken] = useState("");
  const open = (event: Event) => {
    event.preventDefault();
    readCredential.save(token.trim());
    signInReason.value = "";
  };
  return (
    <form class="gate" onSubmit={open}>
      <h2>Access token required</h2>
      <p class="dim">{reason}</p>
      <label>
        <span>Access token (kept until you close this tab)</span>
        <input type="password" required autofocus autocomplete="off" value={token} onInput={(e) => setToken(e.currentTarget.value)} />
      </label>
      <button>Sign in</button>
    </form>
  );
}

/** Shows who is signed in, with a button to sign out. */
export function Account({ cluster }: { cluster: Cluster | undefined }) {
  if (!readCredential.use()) return null;
  const principal = cluster?.console.principal;
  const signOut = () => {
    readCredential.save("");
    // Reload without the fragment, to discard all loaded data and the names in the URL.
    history.replaceState(null, "", location.pathname);
    location.reload();
  };
  return (
    <p class="account">
      {principal && (
        <span class="dim">
          Signed in as <Text of={principal} />
        </span>
      )}
      <button type="button" class="sign-out" onClick={signOut}>
        Sign out
      </button>
    </p>
  );
}

/** The node hides the ids of other clients' sessions from all but admins, so the list must be read again with an admin token. */
export function AdminSignInDialog({ onClose }: { onClose: () => void }) {
  const verify = (token: string) => call("cluster", {}, token).then(() => token);
  const signIn = (token: string) => readCredential.save(token);
  return (
    <Dialog title="Sign in as an admin?" label="Sign in" isSignIn run={verify} onDone={signIn} onClose={onClose}>
      <p>Closing another client's session requires an admin token. This tab then uses it until you sign out.</p>
    </Dialog>
  );
}
