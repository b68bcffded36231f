/** The names that a server and the SDK share for commands over HTTP (docs/reference/http.md#redis-commands-as-bytes). */
export const respPath = "/v1/resp";
export const respMediaType = "application/vnd.quipu.resp";
/** The response header with the cluster's time, in milliseconds since the Unix epoch. */
export const timeHeader = "quipu-time";
