// Requests to the node that serves this page. The token stays in this tab's session storage.

const TIMEOUT_MS = 12_000;

export class ApiError extends Error {
  /** `status` is 0 if no answer came. */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

export function keepToken(token) {
  sessionStorage.setItem("token", token.replace(/[^!-~]/g, ""));
}

/** The parameters that have a value, as "?a=1&b=2". */
export function queryString(parameters) {
  const given = Object.entries(parameters).filter(([, value]) => (value ?? "") !== "");
  return given.length ? `?${new URLSearchParams(given)}` : "";
}

export function get(path, parameters = {}) {
  return request(path + queryString(parameters), {});
}

export function post(path, body) {
  return request(path, { method: "POST", body: JSON.stringify(body) });
}

async function request(path, options) {
  const token = sessionStorage.getItem("token");
  // The header Authorization stays free for the password of a proxy.
  const headers = token ? { "logeion-token": token } : {};
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  const response = await fetch(`api/${path}`, { ...options, headers, signal }).catch(() => {
    throw new ApiError(0, "this node does not answer; the console of any other node shows the same cluster");
  });
  const body = await response.json().catch(() => null);
  if (response.ok && body) return body;
  const hint = body?.hint && response.status !== 401 ? `; ${body.hint}` : "";
  throw new ApiError(response.status, (body?.error ?? `the node answered with status ${response.status}`) + hint);
}
