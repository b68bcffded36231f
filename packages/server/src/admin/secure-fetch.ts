/** Sends an HTTPS request to a node. `fetch` can neither show a client certificate, nor accept another host name. */
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import https from "node:https";
import { checkServerIdentity, type PeerCertificate } from "node:tls";

export interface TlsIdentity {
  /** The caller's certificate and key, if it is a node. A server whose certificate has the same names is accepted. */
  readonly own?: { readonly certificate: string | undefined; readonly key: string | undefined } | undefined;
  /** Host names of the whole cluster. Pods share a certificate for them, which cannot list their addresses. */
  readonly clusterHosts?: readonly string[] | undefined;
}

export interface RequestParts {
  readonly method: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly signal: AbortSignal;
  readonly body?: string;
}

/** Resolves and rejects as `fetch` does. The response has no headers. */
export async function secureFetch(
  url: URL,
  { body, ...parts }: RequestParts,
  identity: TlsIdentity,
): Promise<Response> {
  const request = https.request(url, {
    ...parts,
    cert: identity.own?.certificate,
    key: identity.own?.key,
    checkServerIdentity: (host, certificate) => identityProblem(host, certificate, identity),
  });
  // After the response has begun, its body reports the error.
  request.on("error", () => undefined).end(body);
  try {
    const [response] = (await once(request, "response")) as [IncomingMessage];
    const status = response.statusCode as number;
    // The DOM types do not declare that a body may be any iterable.
    if (status !== 204) return new Response(response as unknown as ReadableStream, { status });
    response.resume();
    return new Response(null, { status });
  } catch (cause) {
    throw parts.signal.aborted ? parts.signal.reason : new TypeError("fetch failed", { cause });
  }
}

/** Node.js calls this only for a certificate that a trusted authority has signed. */
function identityProblem(
  host: string,
  certificate: PeerCertificate,
  { own, clusterHosts = [] }: TlsIdentity,
): Error | undefined {
  const ownNames = own?.certificate && new X509Certificate(own.certificate).subjectAltName;
  if (ownNames && ownNames === certificate.subjectaltname) return undefined;
  if (clusterHosts.some((each) => checkServerIdentity(each, certificate) === undefined)) return undefined;
  return checkServerIdentity(host, certificate);
}
