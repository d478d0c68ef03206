// Users, ACLs and quotas.

import { addAcl, deleteAcl, deleteQuota, deleteUser, QUOTAS, setPassword, setQuota, whose } from "./access_acts.js";
import { getCalmly } from "./api.js";
import { h } from "./dom.js";
import { address, badge, button, card, empty, listing, listTable, rowButton } from "./parts.js";

const LISTS = {
  users: {
    title: "Users",
    none: "No user has a password in the cluster. Users of sasl.users_file and of certificates are not listed.",
    add: (may) => safe(may) && button("Create user", () => setPassword(), "primary"),
    columns: [
      ["User", "name", "name"],
      ["Mechanisms", (user) => Object.keys(user.mechanisms).sort().join(", "), "wide.muted"],
    ],
    actions: ({ name, exact }, may) => [
      safe(may) && rowButton("Password", name, () => setPassword(exact.name)),
      rowButton("Delete", name, () => deleteUser(exact.name, name)),
    ],
  },
  acls: {
    title: "ACLs",
    none: "There are no ACLs yet.",
    add: () => button("Add ACL", addAcl, "primary"),
    columns: [
      ["Principal", "principal", "name"],
      ["Operation", (acl) => badge(operation(acl), acl.deny ? "bad" : "good"), "", "operation"],
      ["Resource", resource, "name", "resource,name"],
      ["From", (acl) => (acl.host === "*" ? h("span.muted", "any host") : acl.host), "", "host"],
    ],
    actions: (acl) =>
      rowButton("Delete", `${acl.principal} ${operation(acl)} ${acl.name}`, () => deleteAcl(acl.exact, acl)),
  },
  quotas: {
    title: "Quotas",
    none: "There are no quotas yet.",
    add: () => button("Add quota", () => setQuota(), "primary"),
    columns: [["For", whose, "name"], ["Limits", limits, "name"]],
    actions: (quota) => [
      rowButton("Change", whose(quota), () => setQuota(quota.exact)),
      rowButton("Delete", whose(quota), () => deleteQuota(quota.exact)),
    ],
  },
};

/** Whether a password would reach the node without crossing a network in the clear. */
const safe = (may) => may.includes("send_password") && isSecureContext;
const operation = (acl) => `${acl.deny ? "deny" : "allow"} ${acl.operation.replace("_", "-")}`;

function resource({ resource: type, name, prefixed }) {
  const kind = type.replace("_", " ");
  if (type === "cluster") return h("span.muted", "the cluster");
  if (name === "*" && !prefixed) return h("span.muted", `every ${kind}`);
  return [h("span.muted", prefixed ? `${kind}s beginning with ` : `${kind} `), name];
}

/** A row whose names are as the node `quoted` them, so that a pasted space shows. */
function withQuotes(row, quoted = {}) {
  const shown = (value) => (typeof value === "string" && Object.hasOwn(quoted, value) ? quoted[value] : value);
  return Object.fromEntries(Object.entries(row).map(([field, value]) => [field, shown(value)]));
}

function limits({ values }) {
  return Object.entries(values).map(([key, value]) => h("div", QUOTAS[key]?.shown(value) ?? `${key} ${value}`));
}

export function accessPage(visit) {
  async function draw() {
    const { may } = await getCalmly("access");
    const visible = Object.keys(LISTS).filter((name) => may.includes(`see_${name}`));
    const name = Object.keys(LISTS).find((name) => name === visit.parameters.list) ?? visible[0] ?? "users";
    const { none, add, columns, actions } = LISTS[name];
    const list = await getCalmly(name, listing(visit));
    const changes = may.includes(`change_${name}`) && !list.off;
    const tab = (list) =>
      h("a", { href: address("access", { list }), "aria-current": list === name && "page" }, LISTS[list].title);
    const top = h("div.title", h("div.tabs", visible.map(tab)), changes && add(may));
    if (list.off) return card("", [top, empty("This cluster checks no ACLs. The setting is:", "acls.enabled")]);
    const rows = list.rows.map((exact) => ({ ...withQuotes(exact, list.quoted), exact }));
    const last = changes ? [[h("span.unseen", "Actions"), (row) => actions(row, may), "actions"]] : [];
    return card("", [
      top,
      list.total
        ? h("div.stacked", listTable(visit, { ...list, rows }, JSON.stringify, [...columns, ...last]))
        : empty(visit.parameters.match ? "Nothing has this in its name." : none),
      changes && name === "users" && !safe(may) && h("div.pager", "Passwords can be set only over HTTPS."),
    ]);
  }
  return { filter: "Filter by name", draw };
}
