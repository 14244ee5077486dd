// Holds the token and all data that was read with it. Signing in or out starts a new session, so no data outlives
// the token that may read it.

/** @import { Identity } from "./types.js" */
import { redraw, redrawSoon } from "../redraw.js";
import { ApiError, call, sleep, useToken } from "./api.js";
import { readsServices } from "./grants.js";
import { Polls } from "./polls.js";
import { Settings } from "./settings.js";
import { Watch } from "./watch.js";

const TOKEN_KEY = "registry-token";
const RETRY_MS = 1000;

class Session {
  /** @type {Identity} */
  identity = {};
  /** @type {"starting" | "active" | "signed-out"} */
  phase = "starting";
  /** @type {ApiError | undefined} Why the session has not started, or why the node rejected the token. */
  error;
  watch = new Watch();
  settings = new Settings();
  polls = new Polls();
  #running = new AbortController();

  /** @param {string} token */
  constructor(token) {
    this.hasToken = token !== "";
  }

  /** Starts or resumes reading. */
  async run() {
    this.pause();
    this.#running = new AbortController();
    const { signal } = this.#running;
    while (this.phase === "starting" && !signal.aborted) {
      try {
        this.identity = await call("whoami", { signal });
        this.error = undefined;
        this.phase = this.identity.grants?.length ? "active" : "signed-out";
      } catch (error) {
        if (signal.aborted) return;
        this.error = ApiError.from(error);
        redrawSoon();
        await sleep(RETRY_MS);
      }
    }
    redrawSoon();
    if (this.phase === "active" && readsServices(this.identity)) await Promise.all([this.watch.run(signal), this.settings.run(signal)]);
  }

  pause() {
    this.#running.abort();
  }
}

export let session = new Session("");

/**
 * Starts a session. The token is kept for this tab until it closes. An empty token signs out.
 * @param {string} token
 */
export function signIn(token) {
  const started = replaceSession(token);
  useToken(token, (error) => {
    if (session !== started) return;
    Object.assign(replaceSession(""), { phase: "signed-out", error: token ? error : undefined });
    useToken("", () => {});
    redraw();
  });
  void started.run();
}

/** @param {string} token */
function replaceSession(token) {
  session.pause();
  session = new Session(token);
  if (token) storage()?.setItem(TOKEN_KEY, token);
  else storage()?.removeItem(TOKEN_KEY);
  return session;
}

function storage() {
  try {
    return sessionStorage;
  } catch {
    return undefined; // The browser blocks site data, so a reload signs out.
  }
}

export function startSession() {
  signIn(storage()?.getItem(TOKEN_KEY) ?? "");
  // A browser opens at most six HTTP/1.1 connections to a node, so hidden tabs must release theirs.
  document.addEventListener("visibilitychange", () => (document.hidden ? session.pause() : void session.run()));
}
