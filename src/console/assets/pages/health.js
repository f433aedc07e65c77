// What is wrong, and what to do about it.

import { html } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { plural, sentence } from '../format.js';
import { Asked, Card, Heading, Manual, Notice, Prose, Status } from '../parts.js';
import { adviceOf } from '../status.js';

function Findings({ findings }) {
  const of = level => findings.filter(it => it.level === level);
  const open = [...of('bad'), ...of('warning')];
  return html`
    ${open.length === 0 && html`<${Notice} tone="good"><strong>Nothing needs your attention.</strong><//>`}
    ${open.map(it => html`
      <${Notice} tone=${it.level}>
        <strong>${it.title}: ${it.detail}</strong>
        <p><${Prose} text=${adviceOf(it)} /> <${Manual} topic=${it.topic}>Read more in the manual<//></p>
      <//>`)}
    <${Card} title=${plural(of('good').length, 'check passes', 'checks pass')}>
      <ul class="checks">${of('good').map(it => html`
        <li><${Status} tone="good"><strong>${it.title}</strong><//><small>${sentence(it.detail)}</small></li>`)}
      </ul>
    <//>`;
}

export default () => html`
  <${Heading} title="Health" lead="This member's own checks, what the other members report, and what to do about it." />
  <${Asked} for=${useApi('findings', {}, 3000)}>${it => html`<${Findings} ...${it} />`}<//>`;
