<?php

declare(strict_types=1);

namespace Consentd;

/** The answer is no. */
final class Denied extends \Exception
{
    /** @param list<string> $ignoredSignals as in Answer */
    public function __construct(
        string $permission, public readonly string $reason,
        public readonly array $ignoredSignals = [],
    ) {
        parent::__construct("$permission is denied: $reason");
    }
}
