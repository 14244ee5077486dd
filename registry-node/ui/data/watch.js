// Follows the watch and keeps the catalog current. It reads the event stream with fetch, because an EventSource
// cannot send a token in a header.

/** @import { Change, Header, WatchMessage } from "./types.js" */
import { toNumber } from "../format.js";
import { redrawSoon } from "../redraw.js";
import { ApiError, send, sleep } from "./api.js";
import { Catalog } from "./catalog.js";

/** An idle stream has a message every second, so a stream that is silent for this long is dead. */
const SILENCE_MAX_MS = 4000;
const RETRY_MS = 1000;
const CHANGES_MAX = 8;
const ELECTIONS_MAX = 20;

export class Watch {
  /** @type {Catalog | undefined} Undefined until the first snapshot is complete. */
  catalog;
  /** @type {Header | undefined} The header of the last message that was applied to `catalog`. */
  header;
  /** @type {ApiError | undefined} Why the watch is not running. */
  error;
  /** The last time at which `catalog` was known to be current, by the browser's clock. */
  currentAt = 0;
  /** @type {Change[]} The latest changes, newest first. */
  changes = [];
  /** @type {{ at: number, header: Header }[]} The leaders that the node has had, newest first. */
  leaders = [];
  /** @type {Catalog | undefined} A snapshot that is still arriving. */
  #partial;
  /** The history position of `header`, with which the node notices that it was rolled back. */
  #history = "none";
  /** The position in the id of the event that is being read. */
  #nextHistory = "none";

  /**
   * Reconnects and resumes until `signal` aborts.
   * @param {AbortSignal} signal
   */
  async run(signal) {
    while (!signal.aborted) {
      const started = performance.now();
      try {
        await this.#stream(signal);
      } catch (error) {
        if (!signal.aborted) this.error = ApiError.from(error);
        redrawSoon();
      }
      await sleep(started + RETRY_MS - performance.now());
    }
  }

  /** @param {AbortSignal} signal */
  async #stream(signal) {
    const connection = new AbortController();
    let watchdog = setTimeout(() => connection.abort(), SILENCE_MAX_MS);
    try {
      const { clusterId = "", revision = "0" } = this.header ?? {};
      const position = new URLSearchParams({ cluster_id: clusterId, since: revision, history: this.#history });
      const response = await send(`watch?${position}`, {
        accept: "text/event-stream",
        signal: AbortSignal.any([signal, connection.signal]),
      });
      const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
      let unfinished = "";
      for (let part; (part = await reader?.read()) && !part.done; ) {
        const lines = part.value.split("\n");
        lines[0] = unfinished + lines[0];
        unfinished = lines.pop() ?? "";
        for (const line of lines) this.#read(line);
        clearTimeout(watchdog);
        watchdog = setTimeout(() => connection.abort(), SILENCE_MAX_MS);
      }
    } finally {
      clearTimeout(watchdog);
      connection.abort();
    }
  }

  /** @param {string} line */
  #read(line) {
    if (line.startsWith("id:")) this.#nextHistory = line.split(":")[3] || "none";
    if (line.startsWith("data:")) return this.#apply(JSON.parse(line.slice("data:".length)));
    // A node that cannot serve the watch yet gives the reason in a comment.
    const refusal = /^: ([A-Z_]+): (.*)/.exec(line);
    if (refusal) throw new ApiError(refusal[1], refusal[2]);
  }

  /** @param {WatchMessage} message */
  #apply({ header, reset, events }) {
    if (reset) {
      if (reset.first || !this.#partial) this.#partial = new Catalog();
      for (const instance of reset.instances ?? []) this.#partial.put(instance);
      if (reset.more) return;
      this.catalog = this.#partial;
      this.#partial = undefined;
    }
    for (const event of events?.events ?? []) {
      this.changes.unshift({ event, previous: this.catalog?.byId.get(event.instance.id) });
      this.changes.splice(CHANGES_MAX);
      if (event.kind === "PUT") this.catalog?.put(event.instance);
      else this.catalog?.remove(event.instance.id);
    }
    if (!this.header || this.header.leader?.id !== header.leader?.id) {
      this.leaders.unshift({ at: Date.now(), header });
      this.leaders.splice(ELECTIONS_MAX);
    }
    this.header = header;
    this.#history = this.#nextHistory;
    this.error = undefined;
    this.currentAt = Date.now() - toNumber(header.ageMs);
    redrawSoon();
  }
}
