/** Explains why a port could not be opened, and what to do. */
import { once } from "node:events";
import type { AddressInfo, Server } from "node:net";
import { invalidConfiguration, messageOf, QuipuError } from "@quipu/core";

/** Converts an error of `listen` into a QuipuError. `setting` is the flag that chooses the port. */
function listenFailure(error: unknown, setting: string, bind: string, port: number): QuipuError {
  const code = error instanceof Error && "code" in error ? error.code : undefined;
  if (code === "EADDRINUSE") {
    return new QuipuError(
      "PORT_IN_USE",
      `port ${port} on ${bind} is in use by another process. Find it with: ss -ltnp "sport = :${port}". ` +
        `Stop it, or choose another port with ${setting}.`,
      { cause: error },
    );
  }
  if (error instanceof QuipuError) return error;
  if (code === "EACCES") {
    return invalidConfiguration(
      `port ${port} requires more privileges than this user has; choose another with ${setting}`,
      error,
    );
  }
  if (code === "EADDRNOTAVAIL" || code === "ENOTFOUND" || code === "EAI_AGAIN") {
    const what = code === "EADDRNOTAVAIL" ? "is not an address of this machine" : "does not resolve (yet)";
    return invalidConfiguration(
      `cannot listen on ${bind} because it ${what}; correct --bind, or use 0.0.0.0 to listen on all addresses`,
      error,
    );
  }
  return invalidConfiguration(`cannot listen on ${bind} port ${port}: ${messageOf(error)} (${setting})`, error);
}

/** Makes `server` listen, and returns its port. `setting` is the flag that chooses another port. */
export async function listenOn(
  server: Server,
  setting: string,
  host: string,
  port: number,
  backlog?: number,
): Promise<number> {
  try {
    await once(server.listen({ host, port, backlog }), "listening");
  } catch (error) {
    throw listenFailure(error, setting, host, port);
  }
  return (server.address() as AddressInfo).port;
}
