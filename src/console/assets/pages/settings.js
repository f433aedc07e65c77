// The settings in effect, each with its origin.

import { html, useState } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { Asked, Badge, Choice, Filter, Heading, Manual, Table } from '../parts.js';

/** @typedef {{ key: string, value: string, doc: string, origin?: string, waits_for?: string }} Setting */

/** @type {import('../types.js').Column<Setting>[]} */
const COLUMNS = [
  ['Key', it => html`<span class="mono">${it.key}</span><small>${it.doc}</small>`, 'wrap'],
  ['Value', it => html`<span class="mono">${it.value}</span> ${it.waits_for && html`<${Badge} tone="warning">a change waits for a ${it.waits_for}<//>`}`, 'wrap setting'],
  ['From', it => html`<span class="soft" title=${it.origin}>${it.origin?.replace(/^\/.*\//, '').replace(/:\d+$/, line => (it.waits_for ? '' : line)) ?? 'default'}</span>`],
];

export default function Settings() {
  const [filter, setFilter] = useState('');
  const [which, setWhich] = useState('Set');
  /** @param {Setting} it */
  const isShown = it => (filter ? `${it.key} ${it.value}`.toLowerCase().includes(filter.toLowerCase()) : which === 'All' || it.origin || it.waits_for);
  /** @param {{ settings: Setting[], notes: string[] }} it */
  const show = ({ settings, notes }) => html`
    <section class="card">
      <${Table} label="Configuration" columns=${COLUMNS} rows=${settings.filter(isShown)} empty="No setting matches." />
      ${notes.map(note => html`<p class="foot">${note}</p>`)}
    </section>`;
  return html`
    <${Heading} title="Settings" lead=${html`What this member runs with. <${Manual} topic="configuration/reloading-settings">Some change without a restart<//>.`}>
      <${Filter} label="Find a setting" value=${filter} onText=${setFilter} />
      <${Choice} label="Settings" options=${['Set', 'All']} value=${which} onChoose=${setWhich} />
    <//>
    <${Asked} for=${useApi('findings', { settings: true }, 3000)}>${show}<//>`;
}
