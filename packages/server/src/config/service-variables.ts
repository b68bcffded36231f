/**
 * Recognizes the variables that Kubernetes and Docker set in a container for each service that it can reach. For a
 * service called `quipu` or `quipu-http`, they have the prefix of Quipu's settings, but are not settings.
 */

/** Matches `QUIPU_SERVICE_HOST`, `QUIPU_SERVICE_PORT` and `QUIPU_SERVICE_PORT_RESP`. */
const serviceVariable = /_SERVICE_(HOST|PORT|PORT_[A-Z0-9_]+)$/;
/** Matches `QUIPU_PORT_7379_TCP` and `QUIPU_PORT_7379_TCP_ADDR`. */
const linkVariable = /_PORT_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?$/;
/**
 * Matches a value such as `tcp://10.96.0.11:7380`, as in `QUIPU_PORT`, or in `QUIPU_HTTP_PORT`, which is also a
 * setting. A port number never looks like that.
 */
const linkAddress = /^(tcp|udp|sctp):\/\//;

export function isServiceVariable(variable: string, value: string): boolean {
  if (serviceVariable.test(variable) || linkVariable.test(variable)) return true;
  return variable.endsWith("_PORT") && linkAddress.test(value);
}
