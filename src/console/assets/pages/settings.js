// The settings in effect, each with its origin.

import { html, useState } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { Asked, Choice, Filter, Heading, Manual, Table } from '../parts.js';

/** @typedef {{ key: string, value: string, doc: string, origin?: string }} Setting */

/** @type {import('../types.js').Column<Setting>[]} */
const COLUMNS = [
  ['Key', it => html`<span class="mono">${it.key}</span><small>${it.doc}</small>`, 'wrap'],
  ['Value', it => html`<span class="mono">${it.value}</span>`, 'wrap setting'],
  ['From', it => html`<span class="soft" title=${it.origin}>${it.origin?.replace(/^\/.*\//, '') ?? 'default'}</span>`],
];

export default function Settings() {
  const [filter, setFilter] = useState('');
  const [which, setWhich] = useState('Set');
  /** @param {Setting} it */
  const isShown = it => (filter ? `${it.key} ${it.value}`.toLowerCase().includes(filter.toLowerCase()) : which === 'All' || it.origin);
  /** @param {{ settings: Setting[], notes: string[] }} it */
  const show = ({ settings, notes }) => html`
    <section class="card">
      <${Table} label="Configuration" columns=${COLUMNS} rows=${settings.filter(isShown)} empty="No setting matches." />
      ${notes.map(note => html`<p class="foot">${note}</p>`)}
    </section>`;
  return html`
    <${Heading} title="Settings" lead=${html`What this member runs with. <${Manual} topic="configuration">Some change without a restart<//>.`}>
      <${Filter} label="Find a setting" value=${filter} onText=${setFilter} />
      <${Choice} label="Settings" options=${['Set', 'All']} value=${which} onChoose=${setWhich} />
    <//>
    <${Asked} for=${useApi('health', {}, 3000)}>${show}<//>`;
}
