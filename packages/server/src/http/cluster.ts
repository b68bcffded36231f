/** /v1/cluster/requests: requests of operators to a cluster. Any node accepts them and forwards them to the leader. */
import {
  type ClusterAnswer,
  clusterAnswerSchema,
  type ClusterRequest,
  clusterRequestSchema,
} from "../api/cluster-requests.ts";
import { problems } from "../clients/http-problem.ts";
import type { HttpApplication } from "./application.ts";

export function registerCluster(
  application: HttpApplication,
  operate: (request: ClusterRequest) => Promise<ClusterAnswer>,
): void {
  application.route({
    method: "POST",
    url: "/v1/cluster/requests",
    schema: {
      summary: "Change the nodes of the cluster, or its leader",
      operationId: "changeCluster",
      tags: ["node"],
      body: clusterRequestSchema,
      response: { 200: clusterAnswerSchema, ...problems },
    },
    handler: (request) => operate(request.body),
  });
}
