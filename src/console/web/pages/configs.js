// The configs of a topic and of a node, and the dialogs that change a topic's.

import { call, toApiError, topicPath } from "../api.js";
import { openForm } from "../dialog.js";
import { h } from "../dom.js";
import { bytes, duration, sentence } from "../format.js";
import { load } from "../poll.js";
import { parameter } from "../route.js";
import { filterBox, listing, table } from "../table.js";
import {
  badge,
  breadcrumb,
  card,
  changeButton,
  empty,
  field,
  input,
  loaded,
  muted,
  name,
  notice,
  pageHeader,
  select,
  toggle,
} from "../widgets.js";
import { confirmField, confirmed } from "./manage.js";
import { mirrorNotice } from "./mirror.js";

const UNLIMITED = "9223372036854775807";
const CONFIRMATION_REQUIRED = 409;
/** The config that only commands change. */
const MIRROR_STATE = "mirror.state";
const NO_CLEANUP =
  "With an empty cleanup.policy, no record is ever deleted or compacted, so the disks can fill up.";

export const DURABILITIES = [
  ["flushed", "Flushed"],
  ["relaxed", "Relaxed"],
];
export const DURABILITY_HINT =
  "Flushed acknowledges a record once it is on disk. Relaxed acknowledges sooner, and a power " +
  "loss can take the newest records.";

/** @type {Column<Config>[]} */
const COLUMNS = [
  { label: "Name", cell: (it) => h("code", {}, it.name) },
  {
    label: "Value",
    cell: (it) =>
      it.is_sensitive ? muted("Hidden") : [h("code", {}, name(it.value)), " ", muted(inUnits(it))],
  },
  {
    label: "Source",
    cell: ({ source }) => (source === "topic" ? badge("Topic", "info") : muted(sentence(source))),
  },
];

/** Returns a large time or size as people read it. @param {Config} config */
function inUnits({ name, value }) {
  if (value === UNLIMITED || (value === "-1" && name.includes("retention"))) return "(no limit)";
  if (!/^\d{4,15}$/.test(value ?? "")) return "";
  if (name.endsWith(".ms")) return `(${duration(Number(value) / 1000)})`;
  return name.endsWith("bytes") ? `(${bytes(Number(value))})` : "";
}

/** @param {Config} config */
const isShown = (config) => !config.is_default || parameter("defaults");

/** @param {Topic} topic */
export const durabilityBadge = ({ durability }) =>
  durability && h("span", { title: DURABILITY_HINT }, badge(sentence(durability), "info"));

/** @type {Page} */
export const nodeConfigsPage = (node) => () => {
  const state = listing("name");
  const filter = state.query.filter.toLowerCase();
  const body = loaded(load("configs", { node }), ({ configs }) => {
    // A filter also searches the defaults, or it would deny that a key exists.
    const rows = configs.filter((it) => (filter ? it.name.includes(filter) : isShown(it)));
    return rows.length > 0 ? table(COLUMNS, rows, (it) => it.name) : empty("No config matches");
  });
  const tools = [filterBox("Filter configs", state), toggle("Show defaults", "defaults")];
  const summary = ["Broker configs. Change them with ", h("code", {}, "thalweg config set"), "."];
  return [
    pageHeader(breadcrumb("cluster", `Node ${node}`), summary),
    h("section.card", {}, h("header", {}, tools), body),
  ];
};

/** @param {Topic} topic */
export function topicConfigs(topic) {
  if (topic.configs_error) return card("Configs", empty("No configs to show", topic.configs_error));
  const small = { class: "small" };
  /** @type {Column<Config>} */
  const edit = {
    label: "Change",
    kind: "number",
    cell: ({ name: key }) =>
      key !== MIRROR_STATE &&
      changeButton("Edit", () => openEdit(topic, key), { ...small, "aria-label": `Edit ${key}` }),
  };
  const rows = topic.configs.filter(isShown);
  return card(
    "Configs",
    rows.length > 0
      ? table([...COLUMNS, edit], rows, (it) => it.name)
      : empty("Every config has its default"),
    toggle("Show defaults", "defaults"),
    changeButton("Change durability", () => openDurability(topic), small),
    changeButton("Edit a config", () => openEdit(topic, "retention.ms"), small),
  );
}

/** @param {Topic} topic @param {object} body */
const alter = (topic, body) => call("POST", `${topicPath(topic.name)}/configs`, { body });

/** @param {Topic} topic */
function openDurability(topic) {
  const choice = select("durability", DURABILITIES, { value: topic.durability });
  openForm({
    title: "Change durability",
    verb: "Save",
    body: () => field("Durability", choice, DURABILITY_HINT),
    async action(fields) {
      await alter(topic, { durability: fields("durability") });
      return `The topic ${topic.name} is ${fields("durability")}`;
    },
  });
}

/**
 * The node decides whether a change can delete records. The dialog then requests a confirmation,
 * which holds only for that key and value.
 * @param {Topic} topic @param {string} key
 */
function openEdit(topic, key) {
  const editable = topic.configs.filter((it) => it.name !== MIRROR_STATE);
  const keys = editable.map((it) => [it.name, it.name]);
  /** @param {import("../dialog.js").Fields} fields */
  const changeOf = (fields) => ({ [fields("key")]: fields("unset") ? null : fields("value") });
  let [isUnset, typed] = [false, ""];
  /** @type {{change: string, loss: string} | undefined} */
  let refused;
  const loss = () => (refused?.change === typed ? refused.loss : "");
  openForm({
    title: "Edit a config",
    verb: "Save",
    isDestructive: () => loss() !== "",
    onChange(fields) {
      isUnset = key === fields("key") && fields("unset") !== "";
      [key, typed] = [fields("key"), JSON.stringify(changeOf(fields))];
    },
    body() {
      const config = topic.configs.find((it) => it.name === key);
      const props = { key, value: config?.value, disabled: isUnset, autofocus: true };
      const unset = input("unset", { key, type: "checkbox" });
      return [
        mirrorNotice(topic),
        field("Config", select("key", keys, { value: key })),
        field("Value", input("value", props), "Times and sizes take units, like 7d or 10GiB."),
        config?.source === "topic" && h("label.check", {}, unset, "Use the broker's value"),
        loss() && [h("div", { role: "alert" }, notice("warn", loss())), confirmField(topic.name)],
      ];
    },
    async action(fields) {
      const configs = changeOf(fields);
      const change = (typed = JSON.stringify(configs));
      const confirm = loss() ? confirmed(fields, topic.name) : undefined;
      if (!confirm && configs["cleanup.policy"]?.trim() === "") {
        refused = { change, loss: NO_CLEANUP };
        return undefined;
      }
      try {
        await alter(topic, { configs, confirm });
        return `Changed ${fields("key")}`;
      } catch (error) {
        const { status, message } = toApiError(error);
        if (status !== CONFIRMATION_REQUIRED) throw error;
        refused = { change, loss: `${sentence(message.split(";")[0])}.` };
        return undefined;
      }
    },
  });
}
