<?php

declare(strict_types=1);

namespace Consentd;

/** A DENY answer. */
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
