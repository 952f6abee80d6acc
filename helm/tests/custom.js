// Validates custom resources, a JSON list on stdin, by the schemas of their definitions. Prints what is wrong, one a line.
import { readFileSync } from "node:fs";
import { ScaledObject } from "@kubernetes-models/keda/keda.sh/v1alpha1/ScaledObject";
import { PodMonitor } from "@kubernetes-models/prometheus-operator/monitoring.coreos.com/v1/PodMonitor";
import { PrometheusRule } from "@kubernetes-models/prometheus-operator/monitoring.coreos.com/v1/PrometheusRule";
import { ServiceMonitor } from "@kubernetes-models/prometheus-operator/monitoring.coreos.com/v1/ServiceMonitor";

const models = { ScaledObject, PodMonitor, PrometheusRule, ServiceMonitor };

for (const object of JSON.parse(readFileSync(0, "utf8"))) {
  const model = models[object.kind];
  try {
    if (!model.is(object)) throw new Error(`it is no ${model.apiVersion}`);
    new model(object).validate();
  } catch (error) {
    console.log(`${object.kind}: ${error.message}`);
  }
}
