<?php

declare(strict_types=1);

namespace Consentd;

/** An ALLOW answer. */
final class Answer
{
    /**
     * @param list<string> $obligations LOG_USE, SHOW_OPT_OUT
     * @param list<string> $ignoredSignals the signals that the policy can't use for this
     *     permission: tc_string, gpp, gpc.
     */
    public function __construct(
        public readonly string $reason, public readonly array $obligations,
        public readonly array $ignoredSignals = [],
    ) {
    }
}
