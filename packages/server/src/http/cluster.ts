/** /v1/cluster/requests: requests of operators to a cluster. Any node accepts them and forwards them to the leader. */
import { type ClusterAnswer, type ClusterRequest, clusterRequestSchema } from "@quipu/cluster";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import type { HttpApplication } from "./application.ts";

const clusterAnswerSchema: z.ZodType<ClusterAnswer> = z.object({ text: z.string() }).meta({ id: "ClusterAnswer" });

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
