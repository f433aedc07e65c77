// What is wrong and what to do about it, and the settings in effect.

import { html, useState } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { plural, sentence } from '../format.js';
import { Asked, Card, Choice, Filter, Heading, Notice, Prose, Status, Table } from '../parts.js';

const SETTINGS = [
  ['Key', it => html`<span class="mono">${it.key}</span><small>${it.doc}</small>`, 'wrap'],
  ['Value', it => html`<span class="mono">${it.value}</span>`, 'wrap'],
  ['From', it => html`<span class="soft" title=${it.origin}>${it.origin?.replace(/^\/.*\//, '') ?? 'default'}</span>`],
];

function Findings({ findings }) {
  const of = level => findings.filter(it => it.level === level);
  const open = [...of('bad'), ...of('warning')];
  return html`
    ${open.length === 0 && html`<${Notice} tone="good"><strong>Nothing needs your attention.</strong><//>`}
    ${open.map(it => html`
      <${Notice} tone=${it.level}>
        <strong>${it.title}: ${it.detail}</strong>${it.advice && html`<p><${Prose} text=${it.advice} /></p>`}
      <//>`)}
    <${Card} title=${plural(of('good').length, 'check passes', 'checks pass')}>
      <ul class="checks">${of('good').map(it => html`
        <li><${Status} tone="good"><strong>${it.title}</strong><//><small>${sentence(it.detail)}</small></li>`)}
      </ul>
    <//>`;
}

function Settings({ settings, notes }) {
  const [filter, setFilter] = useState('');
  const [which, setWhich] = useState('Set');
  const isShown = it => (filter ? `${it.key} ${it.value}`.toLowerCase().includes(filter.toLowerCase()) : which === 'All' || it.origin);
  const tools = html`
    <${Filter} label="Find a setting" value=${filter} onText=${setFilter} />
    <${Choice} label="Settings" options=${['Set', 'All']} value=${which} onChoose=${setWhich} />`;
  return html`
    <${Card} title="Configuration" aside=${tools}>
      <${Table} label="Configuration" columns=${SETTINGS} rows=${settings.filter(isShown)} empty="No setting matches." />
      ${notes.map(note => html`<p class="foot">${note}</p>`)}
    <//>`;
}

export default () => html`
  <${Heading} title="Health" lead="What this member knows about itself, and what to do about it." />
  <${Asked} for=${useApi('health', {}, 3000)}>${it => html`<${Findings} ...${it} /><${Settings} ...${it} />`}<//>`;
