/** Metrics of clients: connections, errors, logins, memory, and the certificates that clients and nodes see. */
import type { PeerStatus } from "@quipu/core";
import type { ClientSlots } from "@quipu/platform/connections/client-slots";
import type { CertificateFiles } from "@quipu/platform/tls/certificate-files";
import type { ClientMemory } from "../clients/client-memory.ts";
import type { ServerStatistics } from "../resp/base/statistics.ts";
import type { Users } from "../users/users.ts";
import { type Family, type Sample, single } from "./families.ts";

/** The totals that CONFIG RESETSTAT sets back to 0. Prometheus treats that like a restart. */
type Totals = "connectionsReceived" | "connectionsRefused" | "commands" | "inputBytes" | "outputBytes";

export interface RespFigures {
  readonly connectionCount: number;
  readonly statistics: Pick<ServerStatistics, Totals | "errorsByReason">;
}

export interface ClientFigures {
  readonly resp: readonly RespFigures[];
  /** The number of HTTP errors, by error code. */
  readonly httpErrors: ReadonlyMap<string, number>;
  readonly slots: Pick<ClientSlots, "http" | "respMax" | "unauthenticated">;
  readonly memory: Pick<ClientMemory, "evictions" | "bytesMax">;
  readonly users: Pick<Users, "loginsRefused">;
  /** The certificates by purpose: `clients`, `nodes` or `engine`. */
  readonly certificates: ReadonlyMap<string, Pick<CertificateFiles, "expiresAtMs">>;
  readonly peers: readonly Pick<PeerStatus, "name" | "queuedBytes" | "bytesSent" | "bytesReceived" | "framesDropped">[];
  /** The number of lost lines of the server's log output. */
  readonly linesLost: number;
}

type PeerFigures = ClientFigures["peers"][number];

const total = (field: Totals, name: string, help: string): Family<ClientFigures> =>
  single("counter", name, help, ({ resp }) => resp.reduce((sum, { statistics }) => sum + statistics[field], 0));

const ofPeers = (
  type: Family<ClientFigures>["type"],
  name: string,
  help: string,
  value: (peer: PeerFigures) => number,
): Family<ClientFigures> => ({
  type,
  name,
  help,
  labelNames: ["node"],
  samples: ({ peers }) => peers.map((peer) => [{ node: peer.name }, value(peer)]),
});

function errorsOf({ resp, httpErrors }: ClientFigures): readonly Sample[] {
  const all = [
    ...resp.map(({ statistics }) => ["resp", statistics.errorsByReason] as const),
    ["http", httpErrors] as const,
  ];
  return all.flatMap(([protocol, errors]) =>
    [...errors].map(([reason, count]): Sample => [{ protocol, reason }, count]),
  );
}

function certificateEnds({ certificates }: ClientFigures): readonly Sample[] {
  return [...certificates].flatMap(([use, { expiresAtMs }]) =>
    expiresAtMs === undefined ? [] : [[{ use }, expiresAtMs / 1000] as const],
  );
}

export const clientMetrics: readonly Family<ClientFigures>[] = [
  single("gauge", "quipu_resp_connections", "Open connections of the Redis protocol.", ({ resp }) =>
    resp.reduce((sum, { connectionCount }) => sum + connectionCount, 0),
  ),
  single("gauge", "quipu_http_connections", "Open connections of HTTP clients.", ({ slots }) => slots.http),
  single(
    "gauge",
    "quipu_resp_connections_limit",
    "Connections of the Redis protocol that may be open: --max-clients, less those of HTTP clients.",
    ({ slots }) => slots.respMax,
  ),
  total("connectionsReceived", "quipu_resp_connections_received_total", "Connections accepted."),
  total("connectionsRefused", "quipu_resp_connections_refused_total", "Connections refused at the limit."),
  total("commands", "quipu_resp_commands_total", "Commands read."),
  total("inputBytes", "quipu_resp_input_bytes_total", "Bytes read."),
  total("outputBytes", "quipu_resp_output_bytes_total", "Bytes written."),
  {
    type: "counter",
    name: "quipu_errors_total",
    help: "Errors that clients got, by reason: the error code, or the first word of a reply that has none.",
    labelNames: ["protocol", "reason"],
    samples: errorsOf,
  },
  single(
    "counter",
    "quipu_logins_refused_total",
    "Logins with an unknown user or a wrong token, over all protocols.",
    ({ users }) => users.loginsRefused,
  ),
  single(
    "counter",
    "quipu_unauthenticated_closed_total",
    "Connections that were closed because they did not log in in time, or to make room for others.",
    ({ slots }) => slots.unauthenticated.closed,
  ),
  single(
    "counter",
    "quipu_clients_evicted_total",
    "Clients disconnected because all clients together used too much memory.",
    ({ memory }) => memory.evictions,
  ),
  {
    type: "gauge",
    name: "quipu_certificate_expiry_timestamp_seconds",
    help: "When the certificate ends, as Unix time, by use: clients, nodes (connections between them), engine.",
    labelNames: ["use"],
    samples: certificateEnds,
  },
  ofPeers("gauge", "quipu_peer_queued_bytes", "Bytes that wait to be sent to the other node.", (p) => p.queuedBytes),
  ofPeers("counter", "quipu_peer_sent_bytes_total", "Bytes sent to the other node.", (p) => p.bytesSent),
  ofPeers("counter", "quipu_peer_received_bytes_total", "Bytes received from the other node.", (p) => p.bytesReceived),
  ofPeers(
    "counter",
    "quipu_peer_dropped_messages_total",
    "Messages to the other node that were dropped because too many bytes waited.",
    (p) => p.framesDropped,
  ),
  single(
    "counter",
    "quipu_log_lines_lost_total",
    "Lines of the server's own log that were lost, because their reader was too slow or the disk was full.",
    ({ linesLost }) => linesLost,
  ),
];
