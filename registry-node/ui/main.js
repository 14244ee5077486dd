// Starts the page and chooses the view for the URL.

/** @import { Route } from "./router.js" */
/** @import { Page } from "./views/parts.js" */
import { closeDialog, dialog, showDialog } from "./actions/dialog.js";
import { notices } from "./actions/notices.js";
import { managesCertificates, readsServices } from "./data/grants.js";
import { session, startSession } from "./data/session.js";
import { h, printable, render } from "./dom.js";
import { redraw, startDrawing } from "./redraw.js";
import { currentRoute, href } from "./router.js";
import { barriersPage } from "./views/barriers.js";
import { certificatesPage } from "./views/certificates.js";
import { clusterPage } from "./views/cluster.js";
import { deployPage } from "./views/deploy.js";
import { deploysPage } from "./views/deploys.js";
import { instancePage } from "./views/instance.js";
import { instancesPage } from "./views/instances.js";
import { keyPage, keysPage } from "./views/keys.js";
import { explain, messagePage } from "./views/parts.js";
import { routesPage } from "./views/routes.js";
import { servicePage } from "./views/service.js";
import { servicesPage } from "./views/services.js";
import { shell } from "./views/shell.js";
import { signInPage } from "./views/sign-in.js";

/**
 * @param {Route} route
 * @returns {Page}
 */
function pageFor({ section, name, query }) {
  const { phase, identity, watch } = session;
  if (phase === "signed-out" || (section === "sign-in" && identity.authenticationEnabled)) return signInPage();
  // These need no catalog, so they also work on a node that cannot serve the watch.
  if (phase === "active" && section === "keys") return name ? keyPage(name) : keysPage();
  if (phase === "active" && section === "certificates" && !name) return certificatesPage();
  if (phase === "active" && !readsServices(identity)) return managesCertificates(identity) ? certificatesPage() : keysPage();
  if (phase === "active" && section === "cluster" && !name) return clusterPage();
  if (phase === "active" && section === "deploys") {
    if (name) return deployPage(name, query.get("id"));
    return query.get("view") === "barriers" ? barriersPage() : deploysPage();
  }
  const { catalog, error = session.error } = watch;
  if (!catalog) {
    if (!error) return messagePage("Loading", "Reading the catalog…");
    return messagePage("The catalog is unavailable", explain(error), " Retrying. ", phase === "active"
      ? ["The ", h("a", { href: href("cluster") }, "cluster view"), " shows the state of each node."]
      : "Check that the node is running, or open this page on another node.");
  }
  if (section === "services") return name ? servicePage(catalog, name) : servicesPage(catalog);
  if (section === "routes" && !name) return routesPage();
  if (section === "instances") return name ? instancePage(catalog, name) : instancesPage(catalog);
  return messagePage("Page not found", "No view has this address. Go to the ", h("a", { href: href("services") }, "services"), ".");
}

function draw() {
  const route = currentRoute();
  const page = pageFor(route);
  const focused = document.activeElement;
  document.title = `${printable(page.title)} · flux`;
  render(document.getElementById("app") ?? document.body, shell(route, page), notices(), session.phase === "active" && dialog());
  showDialog();
  if (focused && !focused.isConnected) focusPage();
}

/** Moves the focus to the start of the view, for keyboards and screen readers. */
function focusPage() {
  const target = document.querySelector("main [autofocus]") ?? document.querySelector("h1");
  if (target instanceof HTMLElement) target.focus({ preventScroll: true });
}

addEventListener("hashchange", () => {
  closeDialog();
  redraw();
  scrollTo(0, 0);
  focusPage();
});

addEventListener("keydown", (event) => {
  const search = document.querySelector("input.search");
  const typing = event.target instanceof Element && event.target.closest("input, select, dialog");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || typing || !(search instanceof HTMLElement)) return;
  event.preventDefault();
  search.focus();
});

startSession();
startDrawing(draw);
