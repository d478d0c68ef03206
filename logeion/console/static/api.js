// Requests to the node that serves this page. The token, also that of a login, stays in this tab's session storage.

const TIMEOUT_MS = 12_000;
const CALM_MS = 3_000;
// Proxies limit the length of an address.
const QUERY_MAX = 2_000;
// The summary of a file is shorter than this.
const SUMMARY_BYTES = 65_536;
const SILENT = "this node does not answer; the console of any other node shows the same cluster";

const recent = new Map();

export class ApiError extends Error {
  /** `status` is 0 if no answer came. The message has the `reason`, and then the hint. */
  constructor(status, reason, hint = "") {
    super(reason + hint);
    Object.assign(this, { status, reason });
  }
}

/** A module of the console. A browser need not ask again for a file that has failed once. */
export function loadModule(file) {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error("the node does not answer")), TIMEOUT_MS);
    import(file).then(resolve, reject).finally(() => clearTimeout(timer));
  }).catch((error) => {
    throw new ApiError(0, `a file of the console is missing, so reload the page (${error.message})`);
  });
}

export function keptToken() {
  return sessionStorage.getItem("token") ?? "";
}

export function keepToken(token) {
  sessionStorage.setItem("token", token);
  recent.clear();
}

/** The parameters that have a value, as "?a=1&b=2". */
export function queryString(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => (value ?? "") !== "");
  return given.length ? `?${new URLSearchParams(given)}` : "";
}

export function get(path, parameters = {}, token) {
  return request(path + queryString(parameters), { token, silent: SILENT }).then(json);
}

/** `get` with further parameters that may be too long for an address. */
export function getWith(path, parameters, long) {
  if (queryString(long).length <= QUERY_MAX) return get(path, { ...parameters, ...long });
  return request(path + queryString(parameters), { method: "POST", body: JSON.stringify(long), silent: SILENT })
    .then(json);
}

/** `get` for what seldom changes: an answer serves for three seconds, or until the next act. */
export function getCalmly(path, parameters = {}) {
  const address = path + queryString(parameters);
  for (const [key, { at }] of recent) {
    if (performance.now() - at > CALM_MS) recent.delete(key);
  }
  if (!recent.has(address)) recent.set(address, { at: performance.now(), answer: get(address) });
  return recent.get(address).answer;
}

export function post(path, body) {
  const silent = body.dry_run ? "this node does not answer" : "this node does not answer, so the outcome is unknown";
  return request(path, { method: "POST", body: JSON.stringify(body), silent }).then(json).finally(() => recent.clear());
}

/** The answer's `lines` as a Blob, and the fields of the summary that follows them. Only `signal` limits the time. */
export async function getFile(path, parameters, signal) {
  const silent = "the download has broken off, so no file is saved";
  const response = await request(path + queryString({ ...parameters, summary: true }), { signal, silent });
  // A proxy may end an answer that has broken off as if it were whole. Then the summary is missing.
  const file = await response.blob().then(splitSummary).catch(() => null);
  if (!file?.problems) throw new ApiError(0, silent);
  return file;
}

async function splitSummary(answer) {
  const end = new Uint8Array(await answer.slice(-SUMMARY_BYTES).arrayBuffer());
  const summary = end.subarray(end.lastIndexOf("\n".charCodeAt(0), -2) + 1);
  const lines = answer.slice(0, answer.size - summary.length, answer.type);
  return { ...JSON.parse(new TextDecoder().decode(summary)), lines };
}

async function request(path, { token = keptToken(), silent, ...options }) {
  const headers = options.body ? { "content-type": "application/json" } : {};
  // The header Authorization stays free for the password of a proxy.
  if (token) headers["logeion-token"] = token.replace(/[^!-~]/g, "");
  const response = await fetch(`api/${path}`, { signal: AbortSignal.timeout(TIMEOUT_MS), ...options, headers })
    .catch(() => Promise.reject(new ApiError(0, silent)));
  if (response.ok) return response;
  // The login may have ended, and then no earlier answer counts.
  if (response.status === 401) recent.clear();
  const body = await json(response);
  const hint = body.hint && response.status !== 401 ? `; ${body.hint}` : "";
  throw new ApiError(response.status, body.error ?? `the node answered with status ${response.status}`, hint);
}

async function json(response) {
  const body = await response.json().catch(() => null);
  if (body) return body;
  throw new ApiError(response.status, `the node answered with status ${response.status}`);
}
