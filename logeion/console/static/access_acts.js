// The forms for users, ACLs and quotas.

import { act, addWarnings } from "./acts.js";
import { get, post } from "./api.js";
import { h } from "./dom.js";
import { bytes, plural } from "./format.js";

// The operations that mean something for each type of resource, as in `logeion acl`.
export const OPERATIONS = {
  topic: ["read", "write", "create", "delete", "alter", "describe", "describe-configs", "alter-configs"],
  group: ["read", "delete", "describe", "describe-configs", "alter-configs"],
  "transactional-id": ["write", "describe"],
  cluster: [
    "create", "delete", "alter", "describe", "describe-configs", "alter-configs", "cluster-action", "idempotent-write",
  ],
};
export const QUOTAS = {
  producer_byte_rate: { label: "Produced bytes a second", shown: (value) => `produce ${bytes(value)}/s` },
  consumer_byte_rate: { label: "Fetched bytes a second", shown: (value) => `fetch ${bytes(value)}/s` },
  request_percentage: { label: "Percent of the Gateway's core", shown: (value) => `${value} % of the Gateway's core` },
  connection_creation_rate: { label: "New connections a second", shown: (value) => `${value} connections/s` },
};
const ENTITIES = { user: "user", client_id: "client id", ip: "address" };
const DEFAULT = "<default>";

/** Creates a user, or changes the password of the user `known`. */
export function setPassword(known) {
  const secret = { type: "password", required: true, autocomplete: "new-password", half: true };
  const creates = known === undefined;
  act({
    title: creates ? "Create a user" : `Change the password of ${known}`,
    intro: h("p", creates
      ? "A new user has no permissions without an ACL. For a name in sasl.users_file, this replaces the password."
      : "The user's logins to the console end."),
    fields: [
      { name: "name", required: true, when: () => creates },
      { name: "password", ...secret },
      { name: "repeated", label: "Password again", ...secret },
    ],
    verb: creates ? "Create" : "Change",
    // The command asks for the password.
    command: (logeion, { name }) => logeion(creates ? "user create" : "user password", [known ?? (name || "NAME")]),
    async send({ name = known, password, repeated }) {
      if (password !== repeated) throw new Error("the two passwords differ");
      const { rows } = creates ? await get("users", { match: name, limit: 1000 }) : { rows: [] };
      if (rows.some((user) => user.name === name)) throw new Error(`the user ${name} exists already`);
      await post("user/set", { name, password });
      return creates ? `Created ${name}.` : `Changed the password of ${name}.`;
    },
  });
}

/** The person types the name as it is `shown`, because nobody can type an invisible character. */
export function deleteUser(name, shown) {
  act({
    title: `Delete the user ${shown}`,
    intro: "The user can no longer log in, and its connections close. Its ACLs and quotas stay.",
    confirm: shown,
    verb: "Delete user",
    command: (logeion) => logeion("user delete", [name]),
    send: async () => addWarnings(`Deleted ${shown}.`, await post("user/delete", { name, confirm: name })),
  });
}

function resourceOptions({ resource, name, prefixed }) {
  const type = resource.replace("_", "-");
  if (!OPERATIONS[type]) throw new RangeError(`logeion acl has no option for a ${type}`);
  return { [`--${type}`]: type === "cluster" || name || "NAME", "--prefixed": prefixed };
}

export function addAcl() {
  const named = ({ resource }) => resource !== "cluster";
  const resources = { topic: "Topic", group: "Group", "transactional-id": "Transactional id", cluster: "The cluster" };
  const operations = Object.entries(OPERATIONS).map(([type, words]) => (
    { name: "words", label: "Operations", type: "checks", options: [...words, "all"], when: (v) => v.resource === type }
  ));
  act({
    title: "Add an ACL",
    intro: "A producer needs write on its topic. A consumer needs read on its topic and on its group.",
    fields: [
      { name: "user", required: true, placeholder: "a name, or * for all", half: true },
      { name: "verb", label: "Permission", options: { allow: "Allow", deny: "Deny" }, half: true },
      { name: "resource", options: resources, half: true },
      { name: "name", required: true, placeholder: "a name, or * for all", half: true, when: named },
      { name: "prefixed", label: "All names that begin like this (--prefixed)", type: "checkbox", when: named },
      ...operations,
      { name: "host", label: "From address", placeholder: "any" },
    ],
    verb: "Add",
    command: (logeion, { verb, user, words, host, ...resource }) =>
      logeion(`acl ${verb}`, [user || "USER", words.join(",") || "OPERATIONS"], {
        ...resourceOptions(resource),
        "--host": host || null,
      }),
    async send({ verb, user, words, host, ...resource }) {
      if (!words.length) throw new Error("choose at least one operation");
      const common = { principal: user, deny: verb === "deny", host: host || "*", ...resource };
      const answer = await post("acl/create", { acls: words.map((operation) => ({ ...common, operation })) });
      return addWarnings(`Added ${plural(words.length, "ACL")}.`, answer);
    },
  });
}

export function deleteAcl(acl, shown) {
  const only = { "--only": acl.deny ? "deny" : "allow", "--host": acl.host };
  const names = `${acl.resource.replace("_", " ")} ${shown.name}${acl.prefixed ? "…" : ""}`;
  act({
    title: "Delete an ACL",
    intro: h("p", `It ${acl.deny ? "denies" : "allows"} `, h("b", shown.principal), ` ${acl.operation} on the ${names}.`),
    verb: "Delete ACL",
    command: (logeion) => logeion("acl delete", [acl.principal, acl.operation], { ...resourceOptions(acl), ...only }),
    async send() {
      await post("acl/delete", { acls: [acl] });
      return "Deleted the ACL.";
    },
  });
}

function entityOf(quota) {
  return Object.keys(ENTITIES).map((key) => [key, quota[key] ?? null]).filter(([, name]) => name !== null);
}

export function whose(quota) {
  return entityOf(quota).map(([key, name]) => (name === DEFAULT ? `each ${ENTITIES[key]}` : `${ENTITIES[key]} ${name}`))
    .join(" with ");
}

function entityOptions(quota) {
  return Object.fromEntries(entityOf(quota).map(([key, name]) => [`--${key.replace("_", "-")}`, name]));
}

/** Adds a quota, or changes the quota `known`. */
export function setQuota(known) {
  const options = { user: "A user", client_id: "A client id", "user client_id": "Both together", ip: "An address" };
  const names = Object.entries({ user: "User", client_id: "Client id", ip: "Address" }).map(([name, label]) => (
    { name, label, required: true, hint: `${DEFAULT} is each one without a quota.`, when: (v) => v.kind.includes(name) }
  ));
  const limits = Object.entries(QUOTAS).map(([name, { label }]) => ({
    name, label, value: known?.values[name], placeholder: "no limit", half: true,
    when: ({ kind }) => (known ? Boolean(known.ip) : kind === "ip") === (name === "connection_creation_rate"),
  }));
  const filled = (values) => Object.keys(QUOTAS).filter((key) => values[key]?.trim());
  const emptied = (values) =>
    Object.keys(known?.values ?? {}).filter((key) => key in values && !values[key].trim());
  function command(logeion, values) {
    const [set, gone] = [filled(values).map((key) => `${key}=${values[key].trim()}`), emptied(values)];
    const commands = Object.entries({ set: set.length || gone.length ? set : ["KEY=VALUE"], delete: gone });
    const entity = entityOptions(known ?? values);
    return commands.filter(([, words]) => words.length).map(([verb, words]) => logeion(`quota ${verb}`, words, entity))
      .join(" && ");
  }
  act({
    title: known ? `Change the quota of ${whose(known)}` : "Add a quota",
    intro: "Each node counts for itself. Bytes take units, such as 10MB.",
    fields: known ? limits : [{ name: "kind", label: "For", options }, ...names, ...limits],
    verb: known ? "Change" : "Add",
    command,
    async send(values) {
      const keys = [...filled(values), ...emptied(values)];
      if (!keys.length) throw new Error("give at least one limit");
      await changeQuota(known ?? values, keys, values);
      return `Set the quota of ${whose(known ?? values)}.`;
    },
  });
}

export function deleteQuota(quota) {
  act({
    title: `Delete the quota of ${whose(quota)}`,
    intro: "A default quota then applies, if there is one.",
    verb: "Delete quota",
    command: (logeion) => logeion("quota delete", [], entityOptions(quota)),
    async send() {
      await changeQuota(quota, Object.keys(quota.values), {});
      return `Deleted the quota of ${whose(quota)}.`;
    },
  });
}

/** A key without a value is removed. */
function changeQuota(quota, keys, values) {
  const changes = Object.fromEntries(keys.map((key) => [key, values[key]?.trim() || null]));
  return post("quota/set", { ...Object.fromEntries(entityOf(quota)), values: changes });
}
