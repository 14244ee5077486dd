// The sign-in form.

/** @import { Page } from "./parts.js" */
import { session, signIn } from "../data/session.js";
import { h } from "../dom.js";
import { redraw } from "../redraw.js";
import { currentRoute, href } from "../router.js";
import { explain } from "./parts.js";

let problem = "";

/** @param {SubmitEvent & { target: HTMLFormElement }} event */
function submit(event) {
  event.preventDefault();
  const token = String(new FormData(event.target).get("token")).trim();
  problem = /^[!-~]+$/.test(token) ? "" : "A token has only ASCII letters, digits and punctuation, and no spaces. Copy it again.";
  if (!problem) {
    signIn(token);
    if (currentRoute().section === "sign-in") location.replace(href("services"));
  }
  redraw();
}

/** @returns {Page} */
export function signInPage() {
  const error = problem || (session.error && `The node rejected the token. ${explain(session.error).replaceAll("`", "")}`);
  return {
    title: "Sign in",
    content: [h("form", { class: "card message fields", onsubmit: submit },
      h("h1", { tabindex: -1 }, "Sign in to flux"),
      h("p", { key: "help", class: "dim" }, "Enter a token for this cluster. An administrator can create one:"),
      h("pre", {}, "registryctl token create NAME --grant read"),
      error && h("p", { key: "error", class: "banner bad", role: "alert" }, error),
      !isSecureContext && h("p", { key: "plain", class: "banner" }, "This connection is not encrypted, so others on the network can read the token."),
      h("label", { class: "field" },
        h("span", {}, "Token"),
        h("input", { name: "token", type: "password", required: true, autocomplete: "off", autofocus: true }),
        h("small", {}, "It is kept in this tab until you close it or sign out.")),
      h("button", { class: "primary" }, "Sign in"))],
  };
}
